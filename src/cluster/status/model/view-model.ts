/**
 * Builds the status document, which the dashboard and `drover status` display. Its only source are
 * *collections*: rounds in which every member is asked for a *report* on itself.
 *
 * A single collection determines every member's state and the overall health, so `drover status` and the
 * dashboard agree. Successive collections add history: rates, events and older blocks. The model does no I/O.
 */
import { LRUCache } from 'lru-cache'
import { isPlausibleBlockTime, medianGapMs } from '#ethereum/chain/header/timestamps.ts'
import type { ClusterStatus, DevCapabilities, Member } from '#cluster/status/contract.ts'
import { type GatewayReport, hasPartialState, servedBlockTimeMs } from '#cluster/status/gateway-report.ts'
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
import { historyOf, independenceOf } from './independence.ts'
import { describeStores } from './stores.ts'
import { summarizeLoad } from './load.ts'
import { describeMembers, highest, type MemberRow } from './members.ts'
import { summarizeNetwork } from './network-summary.ts'
import { assessReachability, compare, PATHS_MAX } from './reachability.ts'
import { describePortable, readsOf } from './reads.ts'
import { createSyncRate, estimateCatchUpMs, type SyncRate } from './sync-rate.ts'
import { addSample, costOf, type CounterWindow, loadOf } from './traffic.ts'
import { VerdictTracker } from './verdict-tracker.ts'

/** The number of seconds for which the request rate is kept. */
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
 * @param expected the members that should exist, whether or not they have reported
 */
export function statusFromReports(
  reports: ClusterReports,
  at: number,
  expected: readonly ExpectedMember[] = [],
): ClusterView {
  const { status, report } = new ViewModel(expected).update(reports, at)
  // The `verdict` is the cluster's overall health. Drop its start time if that only defaults to now, because
  // a single collection does not show when a problem began.
  const since = status.verdict.since === at ? null : status.verdict.since
  return { status: { ...status, verdict: { ...status.verdict, since } }, report }
}

/** Turns successive collections of reports into status documents, and keeps the history between them. */
export class ViewModel {
  readonly #expected: readonly ExpectedMember[]
  readonly #timelines = createBlockTimelines()
  readonly #eventLog = createEventLog()
  readonly #clocks = createClockOffsets()
  readonly #verdicts = new VerdictTracker()
  readonly #rates = new LRUCache<string, SyncRate>({ max: MEMBERS_MAX, memoMethod: createSyncRate })

  /** The recent counters of each process, by address. The node's are under null. */
  #counters = new Map<string | null, CounterWindow>()
  /** The gateways that reported last, and their merged report. Both are kept while no gateway responds. */
  #gateways: readonly ExpectedMember[] = []
  #last: GatewayReport | undefined
  /** The request rate in each recent second, and the Unix second of the newest entry. */
  #requests = { second: 0, perSecond: [] as readonly number[] }

  constructor(expected: readonly ExpectedMember[] = []) {
    this.#expected = expected
  }

  /** Returns the status after a collection that ended at `at`, in Unix milliseconds. */
  update(collected: ClusterReports, at: number, dev: DevCapabilities | null = null): ClusterView {
    const { reports } = collected
    const gateways = reports
      .filter(({ role }) => role === 'gateway')
      .map(({ name, address }): ExpectedMember => ({ name, role: 'gateway', address }))
    if (gateways.length > 0) this.#gateways = gateways

    const reachability = assessReachability({
      ...collected,
      at,
      expected: this.#expected,
      remembered: this.#gateways,
    })
    const report = mergeGateways(reachability)

    // Add this collection to the history.
    this.#noteBlocks(reports, at)
    this.#noteCounters(reports, at)
    const before = this.#last
    if (report !== undefined) this.#noteChanges(report, at)

    // Hide the blocks that were served before the oldest head that the gateways report. Their time of serving is
    // unknown, so they would appear to be still propagating.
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

    // Detect members that have left only if a gateway has reported, because the list may be incomplete otherwise.
    if (report !== undefined) this.#eventLog.endCollection(at)

    const network = summarizeNetwork(reachability)
    const { lostHosts, feed, control, roundTrips, releases, unreachable } = reachability
    const isNew = reports.some(({ isFeedNew }) => isFeedNew)
    const { mismatch, stopped, replicaError, rules } = report ?? {}
    const verdict = this.#verdicts.next(
      { ...input, network, isNew, mismatch, stopped, replicaError, rules },
      at,
    )

    const status = {
      at,
      verdict,
      unreachable: unreachable.slice(0, PATHS_MAX),
      summary: network.summary,
      lostHosts,
      feed,
      control,
      roundTrips,
      releases,
      ...input,
      load: summarizeLoad(reports, report),
      stores: describeStores(reports),
      history: last === undefined ? null : historyOf(last),
      independence: last === undefined ? null : independenceOf(last),
      blocks,
      events: this.#eventLog.events(),
    }
    return { status, report }
  }

  /** Completes a member's row with what earlier collections show: its outages, its time to catch up and its CPU usage. */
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

    // Track the member's progress. A master's `head` is that of its node, so subtract its lag to get the
    // feed's head.
    const rate = this.#rates.memo(historyKey(row))
    if (head !== null) rate.add(role === 'master' ? head - (behind ?? 0) : head, at)

    // Count a replica as active if a gateway could route to it in the previous report. After each block, the
    // slowest replica is unroutable for a few milliseconds, until it has applied that block.
    const wasRoutable = before?.replicas.some((line) => line.address === address && line.routable) === true
    return {
      ...member,
      ...this.#eventLog.observe(row, at),
      active: active || (wasRoutable && state === 'at head'),
      catchUpMs: estimateCatchUpMs(behind, rate, blockTimeMs),
      cost: costOf(this.#counters.get(address)),
    }
  }

  /**
   * Adds the reported counters to each process's samples of the last minute, and drops the samples of
   * processes that did not report.
   */
  #noteCounters(reports: readonly MemberReport[], at: number): void {
    const before = this.#counters
    this.#counters = new Map()
    const add = (key: string | null, counters: Counters | undefined, ageMs = 0): void => {
      if (counters) this.#counters.set(key, addSample(before.get(key) ?? [], counters, at - ageMs))
    }

    // Only one node's counters are kept. Visit the reports in a fixed order, so that it is the same node each
    // time.
    const sorted = reports.toSorted((a, b) => compare(b.name, a.name))
    for (const { address, counters, clientCounters, ageMs } of sorted) {
      add(address, counters, ageMs)
      add(null, clientCounters, ageMs)
    }
  }

  /** Adds the reported times of recent blocks to their timelines, converted to the local clock. */
  #noteBlocks(reports: readonly MemberReport[], at: number): void {
    const timelines = this.#timelines
    const timed = reports
      .filter(({ blocks, gateway }) => blocks ?? gateway)
      .map(({ wallMs = at, ageMs = 0, ...report }) => ({
        ...report,
        wallMs,
        toLocal: this.#clocks.of(report.address, wallMs, at - ageMs),
      }))

    // Masters report when they saw and published each block.
    for (const { name, blocks = [], toLocal } of timed)
      for (const { seenAt, published, ...block } of blocks.toSorted((a, b) => a.number - b.number)) {
        timelines.observe(block, toLocal(seenAt))
        if (published) timelines.published(block.hash, { ...published, at: toLocal(published.at), by: name })
      }

    // Gateways report when they served each block, and when each replica applied it. Such an event also
    // covers the block's ancestors, back to the oldest block in the report, which is the last argument.
    for (const { gateway, wallMs, toLocal } of timed) {
      const { heads = [], applied = [] } = gateway ?? {}
      for (const { hash, ageMs } of heads) timelines.served(hash, toLocal(wallMs) - ageMs, heads.at(-1)?.hash)
      for (const { hash, agesMs } of applied)
        for (const [id, ageMs] of Object.entries(agesMs))
          timelines.applied(hash, id, toLocal(wallMs) - ageMs, applied[0]?.hash)
    }
  }

  /** Samples the request rate, and logs a reorg of the served head. */
  #noteChanges(report: GatewayReport, at: number): void {
    const { head, requestsPerSecond } = report
    const before = this.#last
    this.#last = report

    // Fill each second since the previous report with the current rate.
    const second = Math.floor(at / 1_000)
    const length = before === undefined ? 1 : Math.min(SECONDS_SHOWN, second - this.#requests.second)
    const perSecond = [...this.#requests.perSecond, ...Array.from({ length }, () => requestsPerSecond)]
    this.#requests = { second, perSecond: perSecond.slice(-SECONDS_SHOWN) }

    // Ignore a head that is already on the served chain. A lagging gateway serves an ancestor, which is not a reorg.
    if (head === null || this.#timelines.isCanonical(head.hash)) return

    // Replay every head since the last known one, oldest first, because a block may have been both served and replaced
    // between two reports.
    const knownIndex = report.heads.findIndex(({ hash }) => this.#timelines.isCanonical(hash))
    const newHeads = [head, ...report.heads.slice(0, Math.max(0, knownIndex))]
    let replaced = 0
    for (const { hash } of newHeads.toReversed()) replaced += this.#timelines.setHead(hash)

    const from = before?.head?.number ?? 0
    if (replaced > 0)
      this.#eventLog.addEvent(
        head.number < from ? 'warning' : 'ok',
        describeReorg(replaced, from, head.number),
        at,
      )
  }

  /** Estimates the block time from the headers or, failing that, from when blocks arrived. Returns null if unknown. */
  #blockTimeMs(): number | null {
    const stampedMs = this.#timelines.headerBlockTimeMs() ?? 0
    if (isPlausibleBlockTime(stampedMs)) return stampedMs

    const current = this.#timelines.list().filter(({ replaced }) => !replaced)
    const seenMs = medianGapMs(current.map(({ firstSeenAt }) => firstSeenAt))
    if (seenMs) return seenMs

    // Fall back to the served heads. `seenMs` is 0 if a master has just started and has seen many blocks at
    // once.
    return this.#last === undefined ? null : servedBlockTimeMs(this.#last)
  }
}

function describeReorg(replaced: number, from: number, to: number): string {
  return `Reorg replaced ${replaced} ${replaced === 1 ? 'block' : 'blocks'}. The served head ${describeMove(from, to)} ${to.toLocaleString('en')}.`
}

/** Describes how the head's number has changed. The new number follows the returned phrase. */
function describeMove(from: number, to: number): string {
  if (to < from) return `rolled back from block ${from.toLocaleString('en')} to`
  return to > from ? 'advanced to block' : 'stayed at block'
}
