/**
 * A process's internal port, on which it serves the other processes of the cluster. *Services*, such as
 * `gossip` or `feed`, register with it, and a connection reaches the service that its handshake names only
 * after it has completed that handshake. A port that other machines can reach requires a secret.
 * Unauthenticated connections cannot lock others out, because the oldest one is evicted at the limit.
 */
import { assert } from '#base/lib/assert.ts'
import { Fault, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Logger } from '#base/io/logger.ts'
import { type Connection, isLocal, type Listener, type Transport } from '#base/io/net/transport.ts'
import { expectedPort, type PortKind, PORTS } from '#base/io/net/ports.ts'
import { acceptHandshake, type HandshakeDeps } from './handshake.ts'
import { acceptPeer, type HeartbeatDeps, type PeerConnection } from './heartbeat.ts'
import { type Caller, PORT_OF, type ServerIdentity, type ServiceName } from './handshake-machine.ts'

/**
 * Limit on the connections of one listener that are still in their handshake. At the limit, the oldest is
 * closed.
 */
export const PENDING_HANDSHAKES_MAX = 256
/**
 * Limit on the rejected connections that are logged individually per minute. The rest are reported as a
 * count.
 */
export const REJECTIONS_LOGGED_MAX = 100

/** Receives an authenticated connection. It must set the connection's handlers before it returns. */
type Take<Taken = Connection> = (connection: Taken, caller: Caller) => void

export interface ServicePort extends Listener {
  /** The address at which other processes reach this port. */
  readonly address: string
  /**
   * Offers the server's services until the returned listener stops. Closing it also closes their connections.
   */
  serve(server: ServerIdentity, take: Take): Listener
}

export interface PortSettings {
  readonly listen: string
  /** Derives the port's `address` from the bound address. By default they are the same. */
  readonly advertise?: (bound: string) => string
  readonly kind: PortKind
  /** The name of the process, for error messages. */
  readonly name: string
  /**
   * The services that the process will offer. Until it does, their callers are rejected with net/unreachable,
   * and retry.
   */
  readonly services: readonly ServiceName[]
}

export interface PortDeps extends HandshakeDeps {
  readonly transport: Pick<Transport, 'listen'>
  readonly logger: Logger
}

/** Where a service listens: on the process's shared port, or on a port of its own at this address. */
export type ListenAt = ServicePort | string

/**
 * Offers the server's services at a port, and passes each authenticated connection to `deps.take`.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
 */
export async function listenForServices(
  at: ListenAt,
  server: ServerIdentity,
  deps: PortDeps & HeartbeatDeps & { readonly take: Take<PeerConnection> },
): Promise<Listener> {
  const take: Take = (connection, caller) => deps.take(acceptPeer(connection, caller, deps), caller)
  if (typeof at !== 'string') return at.serve(server, take)

  const services = servicesOf(server)
  const kind = PORT_OF[services[0] as ServiceName]
  for (const service of services) requireSecretUnlessLocal(at, server.services[service]?.secret, kind)

  const port = await openPort({ listen: at, kind, name: server.name, services }, deps)
  port.serve(server, take)
  return port
}

interface Registration {
  readonly server: ServerIdentity
  readonly take: Take
}

/**
 * Opens a port that has no services yet. The caller must have checked it with `requireSecretUnlessLocal`.
 *
 * @throws Fault net/port-in-use, net/listen-failed, net/bad-address
 */
export async function openPort(settings: PortSettings, deps: PortDeps): Promise<ServicePort> {
  // Each service belongs to one kind of port (`PORT_OF`). Servers are registered by that kind, because one
  // server offers all of its services: a replica offers both `link` and `state`, for example.
  const registered = new Map<PortKind | undefined, Registration>()
  const unauthenticated = new Set<Connection>()
  const logRejection = createRejectionLog(deps)

  const find = (service: string): Registration => {
    const found = registered.get(kindOf(service))
    if (found === undefined) throw notOffered(service, settings)
    return found
  }

  const authenticate = async (connection: Connection): Promise<void> => {
    unauthenticated.add(connection)
    try {
      await acceptHandshake(connection, (service) => find(service).server, {
        ...deps,
        port: settings.kind,
        take: (caller) => find(caller.service).take(connection, caller),
      })
    } catch (error) {
      if (!hasFaultCode(error, ROUTINE_CODES)) logRejection(connection.peer, error)
    } finally {
      unauthenticated.delete(connection)
    }
  }

  const onConnection = (connection: Connection): void => {
    const [oldest] = unauthenticated
    if (oldest !== undefined && unauthenticated.size >= PENDING_HANDSHAKES_MAX) {
      unauthenticated.delete(oldest)
      oldest.close()
    }
    void authenticate(connection)
  }

  const listener = await deps.transport.listen(settings.listen, onConnection, settings.kind)
  const address = settings.advertise?.(listener.address) ?? listener.address
  return {
    address,
    serve(server, take) {
      const open = new Set<Connection>()
      const registration: Registration = {
        server,
        take: (connection, caller) => take(tracked(connection, open), caller),
      }
      const kind = kindOf(servicesOf(server)[0] as ServiceName)
      assert(!registered.has(kind), 'a port has one server of each kind')
      registered.set(kind, registration)

      const stopListening = async (): Promise<void> => {
        if (registered.get(kind) === registration) registered.delete(kind)
      }
      return {
        address,
        stopListening,
        close() {
          for (const connection of open) connection.close('linger')
          return stopListening()
        },
      }
    },
    stopListening: () => listener.stopListening(),
    close: () => listener.close(),
  }
}

/**
 * Codes of the failed handshakes that are routine, and therefore not logged:
 *
 * - `net/http-caller`: every command probes its peers' ports with an HTTP request.
 * - `net/lost`: a peer that checks a silent connection opens a second one, and closes it in mid-handshake.
 * - `net/unreachable`: callers retry a service that is not available yet.
 */
const ROUTINE_CODES: readonly FaultCode[] = ['net/http-caller', 'net/lost', 'net/unreachable']

function kindOf(service: string): PortKind | undefined {
  return Object.hasOwn(PORT_OF, service) ? PORT_OF[service as ServiceName] : undefined
}

function servicesOf({ services }: ServerIdentity): ServiceName[] {
  return (Object.keys(services) as ServiceName[]).filter((service) => services[service] !== undefined)
}

/** Adds the connection to `open`, and returns a wrapper that removes it again when it is lost. */
function tracked(connection: Connection, open: Set<Connection>): Connection {
  const onLost: Connection['onLost'] = (handler) =>
    connection.onLost((cause) => {
      open.delete(connection)
      handler(cause)
    })

  open.add(connection)
  // Set a handler now, in case the service never sets one.
  onLost(() => {})
  return { ...connection, onLost }
}

/**
 * Returns the Fault for a service that no server has registered: either it is not running at the moment, or
 * the caller has the wrong address.
 */
function notOffered(service: string, { name, kind, services }: PortSettings): Fault {
  const wanted = kindOf(service)

  if (services.some((other) => PORT_OF[other] === wanted)) {
    const reason = kind === 'link' ? 'is stopping, or has not joined the feed yet' : 'is starting or stopping'
    return new Fault('net/unreachable', `the service "${service}" is not available: ${name} ${reason}`)
  }

  const message =
    wanted === undefined
      ? `${name} has no service "${service}": check the address and both releases`
      : `this is ${PORTS[kind].name}, ${expectedPort(wanted)}`
  return new Fault('handshake/service', message, { service })
}

/** Creates a rate-limited log of rejected connections, because anyone can cause them without the secret. */
function createRejectionLog({ clock, logger }: PortDeps): (peer: string, cause: unknown) => void {
  let minuteEndsMs = 0
  let rejected = 0

  return (peer, cause) => {
    // The first line of a new minute reports how many rejections the previous one did not log.
    let suppressed: number | undefined
    if (clock.nowMs() >= minuteEndsMs) {
      if (rejected > REJECTIONS_LOGGED_MAX) suppressed = rejected - REJECTIONS_LOGGED_MAX
      rejected = 0
      minuteEndsMs = clock.nowMs() + 60_000
    }

    if (++rejected > REJECTIONS_LOGGED_MAX) return
    logger.warn('rejected incoming connection', {
      peer,
      error: messageOf(cause),
      ...(suppressed && { suppressed }),
    })
  }
}

/**
 * Checks that a secret is configured if other machines can reach `address`.
 *
 * @throws Fault handshake/secret-required
 */
export function requireSecretUnlessLocal(address: string, secret: string | undefined, kind: PortKind): void {
  // Skip an address without a port, which is either a Unix socket or is rejected by the transport.
  const hasPort = /:\d+$/.test(address)
  if (secret !== undefined || !hasPort || isLocal(address)) return
  throw new Fault(
    'handshake/secret-required',
    `${address} would be open to every process that reaches it: set one secret on all processes of the cluster (--secret-file or DROVER_SECRET), or listen on 127.0.0.1 with --${PORTS[kind].flags[0]}`,
    { address },
  )
}
