/**
 * Follows a cluster for the web page and the terminal view, by collecting the members' reports again and again.
 *
 * With addresses to start from, it asks the members itself. Otherwise the gateway collects the reports, and the
 * dashboard takes over while that gateway is unreachable. No member depends on the dashboard.
 */
import type { Logger } from '#base/io/logger.ts'
import { Ticker, waitForTick } from '#base/io/ticks.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { DevCapabilities } from './contract.ts'
import { type ClusterView, ViewModel } from './model/view-model.ts'
import { type CollectDeps, collectReports } from './reports/collect.ts'
import type { ClusterReports, ExpectedMember } from './reports/member-report.ts'
import { orAborted } from '#base/lib/abort.ts'

/** Pause between two collections, each of which costs a handshake with every member. `max` applies while nobody watches. */
const PAUSE_MS = { min: 300, perMember: 25, max: 4_000 }
/** The pause while neither the head nor the verdict changes, and nobody has read the status for a while. */
const IDLE = { pauseMs: 12_000, unreadMs: 300_000 }
/** A page counts as disconnected after a few seconds without an update, and a collection may take longer. */
const HEARTBEAT_MS = 1_000

export interface ClusterSettings {
  /** Internal addresses of members. Without any, the gateway collects the reports. */
  readonly seeds: readonly string[]
  readonly expected: readonly ExpectedMember[]
}

export interface ClusterDeps extends CollectDeps {
  /** Has the gateway collect the reports. @throws Fault */
  readonly askGateway: () => Promise<ClusterReports>
  readonly log: Pick<Logger, 'warn'>
}

/** The consumers of the status document. */
export interface StatusSubscribers {
  /** Signals that the document has changed. */
  changed(): void
  isWatched(): boolean
  /** Resolves once `isWatched` is true. Not needed if it always is. */
  untilWatched?(): Promise<void>
  readonly capabilities: () => DevCapabilities | null
}

/** Follows the cluster until `scope` closes, and returns a function that gives its latest status. */
export function followCluster(
  { seeds, expected }: ClusterSettings,
  deps: ClusterDeps,
  subscribers: StatusSubscribers,
  scope: Scope,
): () => ClusterView {
  const { clock, log } = deps
  const epochOffsetMs = clock.wallMs() - clock.nowMs()
  // Unix time that stays monotonic even if the wall clock is adjusted.
  const time = (): number => Math.round(epochOffsetMs + clock.nowMs())
  const model = new ViewModel(expected)
  let view = new ViewModel().update({ reports: [], unheard: [] }, time())
  const unwatched = new Ticker(clock)
  let readMs = -Infinity
  const isUnread = (): boolean => clock.nowMs() > readMs + IDLE.unreadMs
  let hasWarned = false
  const warn = (error: unknown): undefined => {
    if (!(error instanceof Fault)) throw error
    if (!hasWarned) log.warn('cannot read gateway status; retrying', { error: error.message })
  }
  scope.spawn('collect reports', async (signal) => {
    for (let known: readonly string[] = []; ; ) {
      const relayed = seeds.length === 0 ? await orAborted(deps.askGateway().catch(warn), signal) : undefined
      hasWarned = relayed === undefined
      const collected =
        relayed ?? (await collectReports({ seeds: [...seeds, ...known] }, { ...deps, signal }))
      const before = view.status
      view = model.update(collected, time(), subscribers.capabilities())
      known = view.report === undefined ? known : view.status.members.flatMap(({ address }) => address ?? [])
      subscribers.changed()
      const watchedMs = Math.min(PAUSE_MS.max, PAUSE_MS.min + PAUSE_MS.perMember * known.length)
      await clock.sleep(watchedMs, signal)
      const { verdict, served } = view.status
      const isIdle =
        verdict.level === before.verdict.level && served?.number === before.served?.number && isUnread()
      if (!subscribers.isWatched()) await unwatched.wait(isIdle ? IDLE.pauseMs : PAUSE_MS.max, signal)
    }
  })
  scope.spawn('heartbeat', async (signal) => {
    for (; ; subscribers.changed()) {
      if (subscribers.untilWatched) await orAborted(subscribers.untilWatched(), signal)
      if (subscribers.isWatched()) unwatched.wake()
      await waitForTick(clock, HEARTBEAT_MS, signal)
    }
  })
  return () => {
    if (isUnread()) unwatched.wake()
    readMs = clock.nowMs()
    return { ...view, status: { ...view.status, at: time(), dev: subscribers.capabilities() } }
  }
}
