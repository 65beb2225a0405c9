/**
 * Follows a cluster for the web page and the terminal view. It periodically runs a *collection*, which
 * requests from every member a report on itself, and builds the status document from these reports.
 *
 * If seed addresses are configured, this process requests the reports from the members itself. Otherwise a
 * gateway collects them, and this process takes over only while that gateway is unreachable. No member
 * depends on the dashboard.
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

/**
 * The pause between two collections of reports. It grows with the cluster, because a collection costs a
 * handshake with every member. While nobody watches, a further pause of `max` is added.
 */
const PAUSE_MS = { min: 300, perMember: 25, max: 4_000 }
/**
 * The cluster is idle if its head and health level are unchanged and nobody has read the status for
 * `unreadMs`. While nobody watches an idle cluster, the further pause is `pauseMs` instead of `PAUSE_MS.max`.
 */
const IDLE = { pauseMs: 12_000, unreadMs: 300_000 }
/**
 * The interval at which subscribers are notified even without a change. A page considers itself disconnected
 * after a few seconds without an update, and a collection may take longer than that.
 */
const HEARTBEAT_MS = 1_000

export interface ClusterSettings {
  /** Internal addresses of members. Without any, the gateway collects the reports. */
  readonly seeds: readonly string[]
  /** The members that the cluster file lists. */
  readonly expected: readonly ExpectedMember[]
}

export interface ClusterDeps extends CollectDeps {
  /** Requests the reports of all members from the gateway, which collects them. @throws Fault */
  readonly askGateway: () => Promise<ClusterReports>
  readonly log: Pick<Logger, 'warn'>
}

/** The consumers of the status document. */
export interface StatusSubscribers {
  /** Signals that the document has changed. */
  changed(): void
  /** Returns true while someone displays the status, such as an open page. */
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

  // The longer pause while nobody watches. A new watcher or reader ends it early.
  const unwatched = new Ticker(clock)
  let readMs = -Infinity
  const isUnread = (): boolean => clock.nowMs() > readMs + IDLE.unreadMs

  // Warn only once for each outage of the gateway.
  let hasWarned = false
  const warn = (error: unknown): undefined => {
    if (!(error instanceof Fault)) throw error
    if (!hasWarned) log.warn('cannot read gateway status; retrying', { error: error.message })
  }

  scope.spawn('collect reports', async (signal) => {
    // The members' addresses as of the last collection in which a gateway responded (`view.report`). They
    // serve as further seeds when this process collects the reports itself.
    let known: readonly string[] = []

    for (;;) {
      const relayed = seeds.length === 0 ? await orAborted(deps.askGateway().catch(warn), signal) : undefined
      hasWarned = relayed === undefined
      const collected =
        relayed ?? (await collectReports({ seeds: [...seeds, ...known] }, { ...deps, signal }))

      const before = view.status
      view = model.update(collected, time(), subscribers.capabilities())
      if (view.report !== undefined) known = view.status.members.flatMap(({ address }) => address ?? [])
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
    for (;;) {
      if (subscribers.untilWatched) await orAborted(subscribers.untilWatched(), signal)
      if (subscribers.isWatched()) unwatched.wake()

      await waitForTick(clock, HEARTBEAT_MS, signal)
      subscribers.changed()
    }
  })

  return () => {
    if (isUnread()) unwatched.wake()
    readMs = clock.nowMs()
    return { ...view, status: { ...view.status, at: time(), dev: subscribers.capabilities() } }
  }
}
