/**
 * Link server: the responding end of the link, run by a replica or master.
 *
 * It accepts connections, passes their requests to the role's handlers, and sends the member's status to
 * every caller on each change and heartbeat. `caller.ts` handles a single connection.
 */
import { serveExchange } from '#net/exchange.ts'
import type { Caller, ServerIdentity } from '#net/handshake-machine.ts'
import { listenForServices } from '#net/listen.ts'
import type { Timer } from '#io/clock.ts'
import { onTick } from '#io/ticks.ts'
import type { Connection } from '#io/net/transport.ts'
import { encodeMember } from '#link/codec/hello.ts'
import { encodeToCaller, HEARTBEATS_FOR_OPERATORS, STATUS_INTERVAL_MS } from '#link/codec/link.ts'
import { LINK_VERSIONS, RECORD_VERSIONS_READ, STATE_VERSIONS } from '#net/versions.ts'
import { LinkCaller } from './caller.ts'
import { linkServerLimits } from './limits.ts'
import type { LinkServerOptions, LinkServerDeps } from './server-deps.ts'

/** Concurrent state sync connections; further ones are closed, and their members retry. */
const STATE_CONNECTIONS_MAX = 32
/** A longer gap between two statuses is a stall. No gateway takes a shorter one for silence. */
const STALL_MS = 3 * STATUS_INTERVAL_MS
const LINKS_MAX = linkServerLimits.linksMax.value

export interface LinkServer {
  /** The address that callers connect to. */
  readonly address: string
  /**
   * Stops accepting connections and requests, and reports the phase `draining`. Running requests continue.
   */
  drain(): Draining
  /** Returns the number of running requests of all callers. */
  inFlight(): number
  close(): Promise<void>
}

export interface Draining {
  /** Resolves when every request has been served or its caller has disconnected. */
  readonly done: Promise<void>
}

/**
 * Starts a link server on `options.address`. It offers the `link` service, and the `state` service if
 * `deps.state` is set.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
 */
export async function startLinkServer(options: LinkServerOptions, deps: LinkServerDeps): Promise<LinkServer> {
  const callers = new Set<LinkCaller>()
  const operators = new WeakSet<LinkCaller>()
  let heartbeats = 0
  let draining: Draining | undefined
  const done = Promise.withResolvers<void>()
  let timer: Timer | undefined
  let stalls = 0
  let pushedMs = deps.clock.nowMs()

  const inFlight = (): number => [...callers].reduce((sum, caller) => sum + caller.inFlight(), 0)
  const pushStatus = (toOperators = true): void => {
    const nowMs = deps.clock.nowMs()
    if (nowMs - pushedMs > STALL_MS) stalls++
    pushedMs = nowMs
    if (callers.size === 0) return
    const current = deps.status()
    if (current === undefined) return
    const phase = draining === undefined ? {} : { phase: 'draining' as const }
    const status = { ...current, ...phase, inFlight: inFlight(), stalls }
    const message = encodeToCaller(status)
    for (const caller of callers) {
      if (!toOperators && operators.has(caller)) continue
      caller.status(message)
    }
  }
  const heartbeat = (): void => {
    pushStatus(++heartbeats % HEARTBEATS_FOR_OPERATORS === 0)
    if (draining !== undefined && [...callers].every((caller) => caller.isIdle())) done.resolve()
    timer = onTick(deps.clock, STATUS_INTERVAL_MS, heartbeat)
  }

  const exchanges = new Set<Connection>()
  const serveState = (connection: Connection): void => {
    if (deps.state === undefined || exchanges.size >= STATE_CONNECTIONS_MAX) return connection.close()
    exchanges.add(connection)
    connection.onLost(() => exchanges.delete(connection))
    serveExchange(connection, deps.state)
  }
  const take = (connection: Connection, { name, role, service }: Caller): void => {
    if (service === 'state') return serveState(connection)
    if (callers.size >= LINKS_MAX) {
      deps.log.warn('rejected link connection: too many connections', { caller: name, max: LINKS_MAX })
      connection.close()
      return
    }
    const caller = new LinkCaller(connection, name, {
      ...deps,
      isDraining: () => draining !== undefined,
      onClose: () => callers.delete(caller),
    })
    callers.add(caller)
    if (role === 'operator') operators.add(caller)
    pushStatus()
  }
  const listener = await listenForServices(options.address, serverIdentityOf(options, deps), {
    ...deps,
    logger: deps.log,
    take,
  })
  const stopWatching = deps.onChange(() => pushStatus())
  heartbeat()

  return {
    address: listener.address,
    inFlight,
    drain() {
      if (draining === undefined) {
        void listener.stopListening()
        draining = { done: done.promise }
        pushStatus()
      }
      return draining
    },
    async close() {
      timer?.cancel()
      done.resolve()
      stopWatching()
      for (const caller of [...callers, ...exchanges]) caller.close()
      await listener.close()
    },
  }
}

function serverIdentityOf({ member, secret }: LinkServerOptions, { state }: LinkServerDeps): ServerIdentity {
  const info = encodeMember({ ...member, recordVersion: RECORD_VERSIONS_READ.to })
  return {
    name: member.name,
    cluster: member.cluster,
    services: {
      link: { versions: LINK_VERSIONS, secret },
      ...(state && { state: { versions: STATE_VERSIONS, secret } }),
    },
    about: () => info,
  }
}
