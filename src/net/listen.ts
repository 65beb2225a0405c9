/**
 * An authenticating listener: a connection reaches its service only after it has completed the handshake. A
 * listener that other machines can reach requires a secret. Unauthenticated connections cannot lock others
 * out, because the oldest one is evicted at the limit.
 */
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { type Connection, isLocal, type Listener, type Transport } from '#io/net/transport.ts'
import { type PortKind, PORTS } from '#io/net/ports.ts'
import { acceptHandshake, type HandshakeDeps } from './handshake.ts'
import { type Caller, portOf, type ServerIdentity } from './handshake-machine.ts'

/** Connections per listener that are still in their handshake; the oldest is closed on overflow. */
export const PENDING_HANDSHAKES_MAX = 256
/** Rejected connections logged individually per minute; the rest are reported as a count. */
export const REJECTIONS_LOGGED_MAX = 100

export interface ServiceListenerDeps extends HandshakeDeps {
  readonly transport: Transport
  readonly logger: Logger
  /** Receives an authenticated connection. It must set the connection's handlers before it returns. */
  readonly take: (connection: Connection, caller: Caller) => void
}

/**
 * Listens on `address`, authenticates each connection for one of the server's services, and passes it to
 * `deps.take`.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
 */
export async function listenForServices(
  address: string,
  server: ServerIdentity,
  deps: ServiceListenerDeps,
): Promise<Listener> {
  const kind = portOf(server)
  for (const config of Object.values(server.services)) requireSecretUnlessLocal(address, config?.secret, kind)
  const unauthenticated = new Set<Connection>()
  const logRejection = createRejectionLog(deps)
  const authenticate = async (connection: Connection): Promise<void> => {
    unauthenticated.add(connection)
    try {
      await acceptHandshake(connection, server, { ...deps, take: (caller) => deps.take(connection, caller) })
    } catch (error) {
      // Every command probes its peers' ports with an HTTP request when it starts.
      if (faultCode(error) !== 'net/http-caller') logRejection(connection.peer, error)
    } finally {
      unauthenticated.delete(connection)
    }
  }
  return deps.transport.listen(
    address,
    (connection) => {
      const [oldest] = unauthenticated
      if (oldest !== undefined && unauthenticated.size >= PENDING_HANDSHAKES_MAX) {
        unauthenticated.delete(oldest)
        oldest.close()
      }
      void authenticate(connection)
    },
    kind,
  )
}

/** Creates a rate-limited log of rejected connections, because anyone can cause them without the secret. */
function createRejectionLog({ clock, logger }: ServiceListenerDeps): (peer: string, cause: unknown) => void {
  let minuteEndsMs = 0
  let rejected = 0
  return (peer, cause) => {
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
  // The transport rejects an address of any other form with its own error.
  const hasPort = /:\d+$/.test(address)
  if (secret !== undefined || !hasPort || isLocal(address)) return
  throw new Fault(
    'handshake/secret-required',
    `${address} would be open to every process that reaches it: set one secret on all processes of the cluster (--secret-file or DROVER_SECRET), or listen on 127.0.0.1 with --${PORTS[kind].flags[0]}`,
    { address },
  )
}

/**
 * Verifies that a link address can be bound. A role opens its link only once it has joined the feed, which would hide a
 * wrong address for as long as the feed is unreachable.
 * @throws Fault net/port-in-use, net/listen-failed, net/bad-address
 */
export async function checkLinkIsFree(address: string, transport: Transport): Promise<void> {
  const listener = await transport.listen(address, (connection) => connection.close(), 'link')
  await listener.close()
}
