/**
 * Builds the status document from the members' reports, which are its only source.
 *
 * One collection decides every state and the verdict, so `drover status` and the dashboard agree. Successive ones add
 * history: rates, events and older blocks. The model does no I/O.
 */
import { LRUCache } from 'lru-cache'
import { isPlausibleBlockTime, medianGapMs } from '#ethereum/chain/header/timestamps.ts'
import type { ClusterStatus, DevCapabilities, Member } from '#cluster/status/contract.ts'
import { type GatewayReport, hasPartialState, meanBlockTimeMs } from '#cluster/status/gateway-report.ts'
import {
  type ClusterReports,
  type Counters,
  type ExpectedMember,
  type MemberReport,
  MEMBERS_MAX,
} from '#cluster/status/reports/member-report.ts'
import { createBlockTimelines } from './block-timelines.ts'
import { createClockOffsets } from './clock-offsets.ts'
import { createEventLog, historyKey } from './event-log.ts'
import { describeGateways, mergeGateways } from './gateways.ts'
import { independenceOf } from './independence.ts'
import { summarizeLoad } from './load.ts'
import { describeMembers, highest, type MemberRow } from './members.ts'
import { summarizeNetwork } from './network-summary.ts'
import { assessReachability, compare, PATHS_MAX } from './reachability.ts'
import { describePortable, readsOf } from './reads.ts'
import { createSyncRate, estimateCatchUpMs, type SyncRate } from './sync-rate.ts'
import { addSample, costOf, type CounterWindow, loadOf } from './traffic.ts'
import { VerdictTracker } from './verdict-tracker.ts'

const SECONDS_SHOWN = 60

export interface ClusterView {
  readonly status: ClusterStatus
  /** The gateways' merged report, if any gateway responded. */
  readonly report: GatewayReport | undefined
}

/**
 * Builds the status from one collection of reports, for `drover status`.
 *
 * @param at when the collection ended, in Unix milliseconds
 */
export function statusFromReports(
  reports: ClusterReports,
  at: number,
  expected: readonly ExpectedMember[] = [],
): ClusterView {
  const { status, report } = new ViewModel(expected).update(reports, at)
  // One collection does not show when a condition began.
  const since = status.verdict.since === at ? null : status.verdict.since
  return { status: { ...status, verdict: { ...status.verdict, since } }, report }
}

export class ViewModel {
  readonly #expected: readonly ExpectedMember[]
  readonly #timelines = createBlockTimelines()
  readonly #eventLog = createEventLog()
  readonly #clocks = createClockOffsets()
  readonly #verdicts = new VerdictTracker()
  readonly #rates = new LRUCache<string, SyncRate>({ max: MEMBERS_MAX, memoMethod: createSyncRate })
  /** By address. That of the node is at null. */
  #counters = new Map<string | null, CounterWindow>()
  /** The gateways that reported last, and their merged report. Both are kept while none responds. */
  #gateways: readonly ExpectedMember[] = []
  #last: GatewayReport | undefined
  #requests = { second: 0, perSecond: [] as readonly number[] }

  constructor(expected: readonly ExpectedMember[] = []) {
    this.#expected = expected
  }

  /** Returns the status after a collection that ended at `at`, in Unix milliseconds. */
  update(collected: ClusterReports, at: number, dev: DevCapabilities | null = null): ClusterView {
    const { reports } = collected
    const heard = reports.flatMap(({ name, role, address }) =>
      role === 'gateway' ? { name, role, address } : [],
    )
    if (heard.length > 0) this.#gateways = heard
    const reachability = assessReachability({
      ...collected,
      at,
      expected: this.#expected,
      remembered: this.#gateways,
    })
    const report = mergeGateways(reachability)
    this.#noteBlocks(reports, at)
    this.#noteCounters(reports, at)
    const before = this.#last
    if (report !== undefined) this.#noteChanges(report, at)
    // A block that was served longer ago than the gateways remember would seem to be still on its way.
    const blocks = this.#timelines
      .list()
      .filter(({ hash, servedAt }) => servedAt !== null || !this.#timelines.isCanonical(hash))
    const blockTimeMs = this.#blockTimeMs()
    const last = this.#last
    const rollbacks = highest(reports.map(({ gateway, counters }) => gateway && counters?.rollbacks))
    const input = {
      chain: {
        id: last?.chainId ?? null,
        blockTimeMs,
        hasPartialState: last !== undefined && hasPartialState(last),
      },
      members: describeMembers({ at, reachability, report, blocks, blockTimeMs }).map((row) =>
        this.#withHistory(row, { at, blockTimeMs, before }),
      ),
      gateways: describeGateways(reachability),
      served: last?.head
        ? { number: last.head.number, safe: last.safe, finalized: last.finalized, rollbacks }
        : null,
      traffic: {
        ...loadOf([...this.#counters.values()]),
        perSecond: this.#requests.perSecond,
        failed: report?.failedInLastMinute ?? null,
      },
      reads: report === undefined ? null : readsOf(report),
      dev,
      selfCheck: report?.selfCheck,
      portableCalls: report ? describePortable(report) : null,
    }
    // Without a gateway's report, the list of members may be incomplete.
    if (report !== undefined) this.#eventLog.endCollection(at)
    const network = summarizeNetwork(reachability)
    const { lostHosts, feed, control, roundTrips, releases, unreachable } = reachability
    const isNew = reports.some(({ isFeedNew }) => isFeedNew)
    const status = {
      at,
      verdict: this.#verdicts.next({ ...report, ...input, network, isNew }, at),
      unreachable: unreachable.slice(0, PATHS_MAX),
      summary: network.summary,
      lostHosts,
      feed,
      control,
      roundTrips,
      releases,
      ...input,
      load: summarizeLoad(reports, report),
      independence: last === undefined ? null : independenceOf(last),
      blocks,
      events: this.#eventLog.events(),
    }
    return { status, report }
  }

  #withHistory(
    row: MemberRow,
    {
      at,
      blockTimeMs,
      before,
    }: { at: number; blockTimeMs: number | null; before: GatewayReport | undefined },
  ): Member {
    const { began: _, knownSince: __, ...given } = row
    const member = { address: null, head: null, behind: null, version: null, conditions: [], ...given }
    const { role, state, address, head, behind, active = state === 'at head' } = member
    const rate = this.#rates.memo(historyKey(row))
    if (head !== null) rate.add(role === 'master' ? head - (behind ?? 0) : head, at)
    // The slowest replica is unroutable for a few milliseconds after each block.
    const wasRoutable = before?.replicas.some((line) => line.address === address && line.routable) === true
    return {
      ...member,
      ...this.#eventLog.observe(row, at),
      active: active || (wasRoutable && state === 'at head'),
      catchUpMs: estimateCatchUpMs(behind, rate, blockTimeMs),
      cost: costOf(this.#counters.get(address)),
    }
  }

  #noteCounters(reports: readonly MemberReport[], at: number): void {
    const before = this.#counters
    this.#counters = new Map()
    const add = (key: string | null, counters: Counters | undefined, ageMs = 0): void => {
      if (counters) this.#counters.set(key, addSample(before.get(key) ?? [], counters, at - ageMs))
    }
    // In a fixed order, so that the same master's node is shown each time.
    for (const { address, counters, clientCounters, ageMs } of reports.toSorted((a, b) =>
      compare(b.name, a.name),
    )) {
      add(address, counters, ageMs)
      add(null, clientCounters, ageMs)
    }
  }

  #noteBlocks(reports: readonly MemberReport[], at: number): void {
    const timelines = this.#timelines
    const timed = reports
      .filter(({ blocks, gateway }) => blocks ?? gateway)
      .map(({ wallMs = at, ageMs = 0, ...report }) => ({
        ...report,
        wallMs,
        local: this.#clocks.of(report.address, wallMs, at - ageMs),
      }))
    for (const { name, blocks = [], local } of timed)
      for (const { seenAt, published, ...block } of blocks.toSorted((a, b) => a.number - b.number)) {
        timelines.observe(block, local(seenAt))
        if (published) timelines.published(block.hash, { ...published, at: local(published.at), by: name })
      }
    for (const { gateway, wallMs, local } of timed) {
      const { heads = [], applied = [] } = gateway ?? {}
      for (const { hash, ageMs } of heads) timelines.served(hash, local(wallMs) - ageMs, heads.at(-1)?.hash)
      for (const { hash, agesMs } of applied)
        for (const [id, ageMs] of Object.entries(agesMs))
          timelines.applied(hash, id, local(wallMs) - ageMs, applied[0]?.hash)
    }
  }

  /** Samples the request rate, and logs a reorg of the served head. */
  #noteChanges(report: GatewayReport, at: number): void {
    const { head, requestsPerSecond } = report
    const before = this.#last
    this.#last = report
    const second = Math.floor(at / 1_000)
    const length = before === undefined ? 1 : Math.min(SECONDS_SHOWN, second - this.#requests.second)
    const perSecond = [...this.#requests.perSecond, ...Array.from({ length }, () => requestsPerSecond)]
    this.#requests = { second, perSecond: perSecond.slice(-SECONDS_SHOWN) }
    // A gateway that lags serves an ancestor of the head, which is not a reorg.
    if (head === null || this.#timelines.isCanonical(head.hash)) return
    // A block may have been served and replaced between two reports.
    const known = report.heads.findIndex(({ hash }) => this.#timelines.isCanonical(hash))
    const since = [head, ...report.heads.slice(0, Math.max(0, known))]
    const replaced = since.reduceRight((count, { hash }) => count + this.#timelines.setHead(hash), 0)
    const from = before?.head?.number ?? 0
    if (replaced > 0)
      this.#eventLog.addEvent(
        head.number < from ? 'warning' : 'ok',
        describeReorg(replaced, from, head.number),
        at,
      )
  }

  #blockTimeMs(): number | null {
    const stampedMs = this.#timelines.headerBlockTimeMs() ?? 0
    if (isPlausibleBlockTime(stampedMs)) return stampedMs
    const seenMs = medianGapMs(
      this.#timelines.list().flatMap(({ replaced, firstSeenAt }) => (replaced ? [] : firstSeenAt)),
    )
    // A master that has just started sees many blocks at once.
    return seenMs || (this.#last === undefined ? null : meanBlockTimeMs(this.#last))
  }
}

function describeReorg(replaced: number, from: number, to: number): string {
  const how =
    to < from
      ? `rolled back from block ${from.toLocaleString('en')} to`
      : to > from
        ? 'advanced to block'
        : 'stayed at block'
  return `Reorg replaced ${replaced} ${replaced === 1 ? 'block' : 'blocks'}. The served head ${how} ${to.toLocaleString('en')}.`
}
