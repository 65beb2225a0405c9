/**
 * Link server: the responding end of the link, run by a replica or master.
 *
 * It accepts connections, passes their requests to the role's handlers, and sends the member's status to
 * every caller (normally a gateway) whenever it changes. The status is also repeated as a heartbeat, at the
 * fast or the slow pace, whichever that caller has chosen. `caller.ts` handles a single connection.
 */
import { serveExchange } from '#cluster/net/exchange.ts'
import type { Caller, ServerIdentity } from '#cluster/net/handshake-machine.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import type { Timer } from '#base/io/clock.ts'
import { onTick } from '#base/io/ticks.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { encodeMember } from '#cluster/link/codec/hello.ts'
import { encodeToCaller, type Pace, STATUS_INTERVAL_MS } from '#cluster/link/codec/link.ts'
import { LINK_VERSIONS, RECORD_VERSIONS_READ, STATE_VERSIONS } from '#cluster/net/versions.ts'
import { LinkCaller } from './caller.ts'
import { linkServerLimits } from './limits.ts'
import type { LocalReplica } from './local.ts'
import type { LinkServerOptions, LinkServerDeps } from './server-deps.ts'

/**
 * Maximum number of connections to the `state` service, over which other members fetch state, blocks and
 * snapshots. A replica that fetches keys holds up to four.
 */
const STATE_CONNECTIONS_MAX = 512
/**
 * How late a heartbeat must be to count as a stall of this thread. The status reports the number of stalls. A
 * short stall between two slow heartbeats goes unnoticed.
 */
const STALL_MS = 2 * STATUS_INTERVAL_MS.fast
const LINKS_MAX = linkServerLimits.linksMax.value

export interface LinkServer {
  /** The address that callers connect to. */
  readonly address: string
  /** Lets a gateway in this thread call the replica's handler directly. */
  readonly local: LocalReplica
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
  let draining: Draining | undefined
  let isDisconnected = false
  const done = Promise.withResolvers<void>()

  let timer: Timer | undefined
  let intervalMs = STATUS_INTERVAL_MS.slow
  let stalls = 0
  /** When a status was last due, and when one was last due for all callers. */
  let pushedMs = deps.clock.nowMs()
  let pushedToAllMs = pushedMs

  const inFlight = (): number => [...callers].reduce((sum, caller) => sum + caller.inFlight(), 0)
  const fastCallers = (): LinkCaller[] => [...callers].filter(({ pace }) => pace === 'fast')

  /** Sends the current status to the given callers, and counts a stall if it is overdue. */
  const pushStatus = (to = [...callers]): void => {
    const nowMs = deps.clock.nowMs()
    if (nowMs - pushedMs > intervalMs + STALL_MS) stalls++
    pushedMs = nowMs
    if (to.length === callers.size) pushedToAllMs = nowMs

    if (to.length === 0) return
    const current = deps.status()
    if (current === undefined) return

    const phase = draining === undefined ? {} : { phase: 'draining' as const }
    const status = { ...current, ...phase, inFlight: inFlight(), stalls }
    const message = encodeToCaller(status)
    for (const caller of to) caller.status(message)
  }

  const heartbeat = (): void => {
    // Check this first, because the status below stays in the socket's queue until the end of this turn.
    if (draining !== undefined && [...callers].every((caller) => caller.isIdle())) done.resolve()

    // At the fast pace, skip the slow callers if the next heartbeat is still soon enough for them.
    const isFast = draining !== undefined || fastCallers().length > 0
    const maySkipSlow = isFast && deps.clock.nowMs() + intervalMs <= pushedToAllMs + STATUS_INTERVAL_MS.slow
    pushStatus(maySkipSlow ? fastCallers() : undefined)
    schedule(isFast ? 'fast' : 'slow')
  }

  const schedule = (pace: Pace): void => {
    timer?.cancel()
    intervalMs = STATUS_INTERVAL_MS[pace]
    timer = onTick(deps.clock, intervalMs, heartbeat)
  }

  /** Sends every caller a status at once, and switches to fast heartbeats. */
  const speedUp = (): void => {
    pushStatus()
    if (intervalMs !== STATUS_INTERVAL_MS.fast) schedule('fast')
  }

  /** The connections to the `state` service. */
  const exchanges = new Set<Connection>()
  const serveState = (connection: Connection): void => {
    const { state } = deps
    if (state === undefined || exchanges.size >= STATE_CONNECTIONS_MAX) return connection.close()
    exchanges.add(connection)
    connection.onLost(() => exchanges.delete(connection))
    serveExchange(connection, (request) => state(request, connection.peer))
  }

  /** Serves a connection that has completed its handshake. */
  const take = (connection: Connection, { name, service, connectionId }: Caller): void => {
    if (isDisconnected) return connection.close()
    if (service === 'state') return serveState(connection)
    if (callers.size >= LINKS_MAX) {
      deps.log.warn('rejected link connection: too many connections', { caller: name, max: LINKS_MAX })
      connection.close()
      return
    }

    const caller = new LinkCaller(
      connection,
      { name, connectionId },
      {
        ...deps,
        isDraining: () => draining !== undefined,
        onClose: () => callers.delete(caller),
        onFast: speedUp,
      },
    )
    callers.add(caller)
    speedUp()
  }

  const disconnect = (): void => {
    isDisconnected = true
    for (const caller of callers) caller.close()
    for (const exchange of exchanges) exchange.close('linger')
  }

  const listener = await listenForServices(options.address, serverIdentityOf(options, deps), {
    ...deps,
    logger: deps.log,
    take,
  })

  // If only the feed position has changed, the slow callers learn of it with their next heartbeat.
  const stopWatching = deps.onChange((change) =>
    pushStatus(change === 'position' ? fastCallers() : undefined),
  )
  heartbeat()

  return {
    address: listener.address,
    local: {
      attach: (id, receiver) =>
        [...callers].find(({ connectionId }) => connectionId === id)?.attach(receiver),
      disconnect,
    },
    inFlight,
    drain() {
      if (draining === undefined) {
        void listener.stopListening()
        draining = { done: done.promise }
        speedUp()
      }
      return draining
    },
    async close() {
      timer?.cancel()
      done.resolve()
      stopWatching()
      disconnect()
      await listener.close()
    },
  }
}

function serverIdentityOf(
  { member, secret }: LinkServerOptions,
  { state, clientAgeMs }: LinkServerDeps,
): ServerIdentity {
  return {
    name: member.name,
    cluster: member.cluster,
    services: {
      link: { versions: LINK_VERSIONS, secret },
      ...(state && { state: { versions: STATE_VERSIONS, secret } }),
    },
    about: () =>
      encodeMember({ ...member, recordVersion: RECORD_VERSIONS_READ.to, clientAgeMs: clientAgeMs?.() }),
  }
}
