/**
 * Link server: the responding end of the link, run by a replica or master.
 *
 * It accepts connections, passes their requests to the role's handlers, and sends the member's status to
 * every caller on each change and heartbeat. `caller.ts` handles a single connection.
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
import type { LinkServerOptions, LinkServerDeps } from './server-deps.ts'

/** Connections to the `state` service; further ones are closed. A replica that fetches keys holds up to four. */
const STATE_CONNECTIONS_MAX = 512
/** A heartbeat that is this late shows a stall. Between two slow ones, a short stall goes unnoticed. */
const STALL_MS = 2 * STATUS_INTERVAL_MS.fast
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
  let draining: Draining | undefined
  const done = Promise.withResolvers<void>()
  let timer: Timer | undefined
  let stalls = 0
  let pushedMs = deps.clock.nowMs()
  let pushedToAllMs = pushedMs
  let intervalMs = STATUS_INTERVAL_MS.slow

  const inFlight = (): number => [...callers].reduce((sum, caller) => sum + caller.inFlight(), 0)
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
  const fastCallers = (): LinkCaller[] => [...callers].filter(({ pace }) => pace === 'fast')
  const heartbeat = (): void => {
    const isFast = draining !== undefined || fastCallers().length > 0
    const maySkipSlow = isFast && deps.clock.nowMs() + intervalMs <= pushedToAllMs + STATUS_INTERVAL_MS.slow
    pushStatus(maySkipSlow ? fastCallers() : undefined)
    if (draining !== undefined && [...callers].every((caller) => caller.isIdle())) done.resolve()
    schedule(isFast ? 'fast' : 'slow')
  }
  const schedule = (pace: Pace): void => {
    timer?.cancel()
    intervalMs = STATUS_INTERVAL_MS[pace]
    timer = onTick(deps.clock, intervalMs, heartbeat)
  }
  const speedUp = (): void => {
    pushStatus()
    if (intervalMs !== STATUS_INTERVAL_MS.fast) schedule('fast')
  }

  const exchanges = new Set<Connection>()
  const serveState = (connection: Connection): void => {
    if (deps.state === undefined || exchanges.size >= STATE_CONNECTIONS_MAX) return connection.close()
    exchanges.add(connection)
    connection.onLost(() => exchanges.delete(connection))
    serveExchange(connection, deps.state)
  }
  const take = (connection: Connection, { name, service }: Caller): void => {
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
      onFast: speedUp,
    })
    callers.add(caller)
    speedUp()
  }
  const listener = await listenForServices(options.address, serverIdentityOf(options, deps), {
    ...deps,
    logger: deps.log,
    take,
  })
  const stopWatching = deps.onChange((change) =>
    pushStatus(change === 'position' ? fastCallers() : undefined),
  )
  heartbeat()

  return {
    address: listener.address,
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
      for (const caller of [...callers, ...exchanges]) caller.close()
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
