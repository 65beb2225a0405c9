/**
 * The dashboard's view model: merges the reports of all sources into one status document.
 *
 * It does no I/O. Each source passes in what it received and when. A source may disconnect and return at any
 * time; the state of its member shows that, and the rest of the document keeps updating.
 */
import { isPlausibleBlockTime, medianGapMs } from '#chain/header/timestamps.ts'
import type { Status } from '#link/client.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import type { ClusterStatus, ResourceUsage, DevCapabilities } from '#dashboard/contract.ts'
import { type GatewayReport, hasPartialState, meanBlockTimeMs } from '#dashboard/gateway-report.ts'
import type { ClusterReports, ExpectedMember } from '#dashboard/reports/member-report.ts'
import { createClockOffsets } from './clock-offsets.ts'
import { createEventLog, type EventLog, historyKey } from './event-log.ts'
import { createMemberStatuses } from './member-statuses.ts'
import { independenceOf } from './independence.ts'
import { createBlockTimelines, type ObservedBlock, type BlockTimelines } from './block-timelines.ts'
import { createLeaderTracker } from './leader.ts'
import { describeMembers, type MemberInputs } from './members.ts'
import type { Load } from './traffic.ts'
import { describeGateways, gatewaysIn, mergeGateways } from './gateways.ts'
import { summarizeNetwork } from './network-summary.ts'
import { assessReachability, type Observations, PATHS_MAX, type Reachability } from './reachability.ts'
import { VerdictTracker } from './verdict-tracker.ts'
import { readsOf } from './reads.ts'

/** How long a member's history is kept after the gateway stops listing it. */
const UNLISTED_RETENTION_MS = 900_000
/** A gateway sends two statuses a second, so it counts as down after this long without one. */
const GATEWAY_SILENT_MS = 1_250
/** Collecting the reports takes up to 3.5 s, with pauses of up to 4 s. Older ones are not taken as current. */
const REPORTS_MAX_AGE_MS = 12_000
const SECONDS_SHOWN = 60

export interface MetricsSummary {
  readonly load: Load
  readonly costs: ReadonlyMap<string, ResourceUsage>
  /** How often the served head has moved to a lower block number. */
  readonly rollbacks: number | null
}

/** Sources report through these methods. A boolean result says whether the page has something new to show. */
export class ViewModel {
  readonly #dev: () => DevCapabilities | null
  readonly #startedAt: number
  readonly #timelines = createBlockTimelines()
  readonly #eventLog = createEventLog()
  readonly #statuses = createMemberStatuses()
  readonly #leader = createLeaderTracker()
  readonly #clocks = createClockOffsets()
  readonly #reorg = createReorgTracker(this.#timelines, this.#eventLog)
  /** Bytes received so far for each incomplete frame. */
  readonly #frameBytes = new Map<string, number>()
  readonly #routableAt = new Map<string, number>()
  readonly #listedAt = new Map<string, number>()
  #measured: MetricsSummary | undefined
  readonly #expected: readonly ExpectedMember[]
  readonly #verdicts = new VerdictTracker()
  #followed: { readonly status: GatewayReport; readonly at: number } | undefined
  #collected: Observations['collected']
  /** The gateways' merged report, which is kept while none responds. */
  #report: GatewayReport | undefined
  #gatewayAt = Number.NEGATIVE_INFINITY
  #isGatewayLost = false
  #isClientConnected: boolean | undefined
  #isDevNode = false
  #clientVersion: string | null = null
  #feedHead: number | undefined
  #perSecond: readonly number[] = []

  constructor(
    dev: () => DevCapabilities | null,
    startedAt: number,
    expected: readonly ExpectedMember[] = [],
  ) {
    this.#dev = dev
    this.#startedAt = startedAt
    this.#expected = expected
  }

  /** Records new blocks of the execution client's chain, oldest first. */
  onClientBlocks(blocks: readonly ObservedBlock[], at: number): void {
    for (const block of blocks) this.#timelines.observe(block, at)
    const head = blocks.at(-1)
    if (head !== undefined) this.#reorg.setHead(head.hash, this.#report?.head?.number)
  }

  setClientConnected(isConnected: boolean): void {
    this.#isClientConnected = isConnected
  }

  /** Records that the execution client is a dev node, such as anvil. */
  onDevNode(): void {
    this.#isDevNode = true
  }

  onFeedRecord({ producer, body, writtenAtMs = 0 }: FeedRecord, receivedAt: number): boolean {
    const ownTime = this.#clocks.of(producer, writtenAtMs, receivedAt)
    const at = ownTime(writtenAtMs)
    if (body.kind === 'heartbeat') this.#clientVersion = body.client.version
    if (body.kind === 'framePart') this.#onFramePart(producer, body, at)
    // If the execution client is followed directly, it reports its head sooner than the feed does.
    if (body.kind === 'headEvent' && this.#isClientConnected !== true) {
      this.#timelines.seenByClient(body.head.hash, ownTime(body.receivedAtMs ?? 0))
      // A lagging master reports an ancestor of the head, which is not a reorg.
      if (!this.#timelines.isCanonical(body.head.hash))
        this.#reorg.setHead(body.head.hash, this.#report?.head?.number)
    }
    return body.kind !== 'heartbeat'
  }

  onFeedLost(): void {
    this.#feedHead = undefined
  }

  onMemberStatus(address: string, status: Status, at: number): boolean {
    const before = this.#statuses.get(address, at)?.status
    this.#statuses.update(address, status, at)
    const line = this.#report?.replicas.find((replica) => replica.address === address)
    if (status.kind === 'status' && line !== undefined)
      this.#timelines.applied(status.head.head.hash, line.id, at - (status.headAgeMs ?? 0))
    return before?.phase !== status.phase || before.head?.head.hash !== status.head?.head.hash
  }

  onMemberLost(address: string): void {
    this.#statuses.lost(address)
  }

  onGatewayStatus(latest: GatewayReport, at: number): boolean {
    const hasChanged =
      !this.#isGatewayUp(at) ||
      this.#followed === undefined ||
      changeKey(this.#followed.status) !== changeKey(latest)
    this.#followed = { status: latest, at }
    this.#isGatewayLost = false
    this.#noteRouting(latest, at)
    this.#report ??= latest
    this.#noteHeads(latest, at)
    return hasChanged
  }

  /** Records the reports of all members. @param startedAt when their collection began */
  onReports(reports: ClusterReports, startedAt: number): void {
    this.#collected = { ...reports, at: startedAt }
  }

  /** Returns the gateways' merged report as of the last `document`. */
  report(): GatewayReport | undefined {
    return this.#report
  }

  #noteRouting({ replicas }: GatewayReport, at: number): void {
    this.#gatewayAt = Math.max(this.#gatewayAt, at)
    for (const { address, routable } of replicas) if (routable) this.#routableAt.set(address, this.#gatewayAt)
  }

  #noteHeads(latest: GatewayReport, at: number): void {
    for (const { hash, ageMs } of latest.heads.toReversed())
      this.#timelines.served(hash, Math.round((at - ageMs) * 10) / 10)
    const newest = latest.heads[0]
    if (newest !== undefined) this.#reorg.served(newest, at)
  }

  onGatewayLost(): void {
    this.#isGatewayLost = true
  }

  onMetrics(summary: MetricsSummary): void {
    this.#measured = summary
  }

  /** Samples the request rate. Call it once a second. */
  tick(at: number): void {
    const now = this.#merge(at).merged?.requestsPerSecond ?? 0
    if (this.#report !== undefined) this.#perSecond = [...this.#perSecond, now].slice(-SECONDS_SHOWN)
  }

  document(at: number): ClusterStatus {
    // What a dev node needs for a tiny chain says nothing about a real node.
    const costOf = (id: string): ResourceUsage | null =>
      id === 'client' && this.#isDevNode ? null : (this.#measured?.costs.get(id) ?? null)
    const { reachability, merged } = this.#merge(at)
    const members = describeMembers(this.#memberInputsAt(at, reachability), {
      statuses: this.#statuses,
      timelines: this.#timelines,
      eventLog: this.#eventLog,
      costOf,
    })
    const served = servedIn(this.#report, this.#measured)
    const traffic = {
      ...NO_LOAD,
      ...(merged !== undefined && this.#measured?.load),
      perSecond: this.#perSecond,
      failed: merged?.failedInLastMinute ?? null,
    }
    const chain = {
      id: this.#report?.chainId ?? null,
      blockTimeMs: this.#blockTimeMs(),
      hasPartialState: this.#report !== undefined && hasPartialState(this.#report),
    }
    const input = {
      chain,
      members,
      gateways: describeGateways(reachability),
      served,
      traffic,
      dev: this.#dev(),
      selfCheck: merged?.selfCheck,
    }
    const network = summarizeNetwork(reachability)
    const { lostHosts, feed, control, roundTrips, unreachable } = reachability
    const verdict = this.#verdicts.next(
      {
        ...input,
        network,
        isNew: reachability.peers.some(({ report }) => report?.isFeedNew),
        dispute: this.#report?.dispute,
        stopped: this.#report?.stopped,
        rules: this.#report?.rules,
      },
      at,
    )
    return {
      at,
      verdict,
      unreachable: unreachable.slice(0, PATHS_MAX),
      summary: network.summary,
      lostHosts,
      feed,
      control,
      roundTrips,
      ...input,
      reads: merged === undefined ? null : readsOf(merged),
      independence: this.#report === undefined ? null : independenceOf(this.#report),
      blocks: this.#timelines.list(),
      events: this.#eventLog.events(),
    }
  }

  /** Works out who reaches whom, and updates the merged report. `merged` is undefined if no gateway responds. */
  #merge(at: number): { readonly reachability: Reachability; readonly merged: GatewayReport | undefined } {
    const collected = this.#collected
    const reachability = assessReachability({
      at,
      collected,
      isOutdated: collected !== undefined && at - collected.at > REPORTS_MAX_AGE_MS,
      followed: this.#followed && { ...this.#followed, isLost: !this.#isGatewayUp(at) },
      expected: this.#expected,
      linkedAt: (address) => this.#statuses.get(address, at)?.atMs,
    })
    const merged = mergeGateways(reachability)
    if (merged === undefined) return { reachability, merged }
    this.#report = merged
    this.#forgetUnlisted(merged, reachability, at)
    if (merged.leader != null) this.#leader.claimed(merged.leader)
    this.#noteRouting(merged, collected?.at ?? -Infinity)
    if (!this.#isGatewayUp(at) && collected !== undefined) this.#noteHeads(merged, collected.at)
    return { reachability, merged }
  }

  #blockTimeMs(): number | null {
    const stampedMs = this.#timelines.headerBlockTimeMs() ?? 0
    if (isPlausibleBlockTime(stampedMs)) return stampedMs
    const seenMs = medianGapMs(
      this.#timelines.list().flatMap(({ replaced, firstSeenAt }) => (replaced ? [] : firstSeenAt)),
    )
    return seenMs ?? (this.#report === undefined ? null : meanBlockTimeMs(this.#report))
  }

  #isGatewayUp(at: number): boolean {
    return !this.#isGatewayLost && at - (this.#followed?.at ?? -Infinity) < GATEWAY_SILENT_MS
  }

  #memberInputsAt(at: number, reachability: Reachability): MemberInputs {
    return {
      at,
      reachability,
      followed: this.#followed?.status.id,
      startedAt: this.#startedAt,
      report: this.#report,
      gatewayAt: this.#gatewayAt,
      routableAt: this.#routableAt,
      isClientConnected: this.#isClientConnected,
      clientVersion: this.#clientVersion,
      feedHead: this.#feedHead,
      leader: this.#leader.name(),
      blockTimeMs: this.#blockTimeMs(),
    }
  }

  /**
   * Drops members that the gateway has not listed for a while, because a member may get a new address or id
   * at each start.
   */
  #forgetUnlisted({ masters, replicas }: GatewayReport, { peers }: Reachability, at: number): void {
    for (const { address } of [...masters, ...replicas]) this.#listedAt.set(address, at)
    for (const { id } of gatewaysIn(peers)) this.#listedAt.set(historyKey({ role: 'gateway', id }), at)
    for (const [key, lastAt] of this.#listedAt) {
      if (at - lastAt <= UNLISTED_RETENTION_MS) continue
      for (const times of [this.#listedAt, this.#routableAt]) times.delete(key)
      for (const memory of [this.#statuses, this.#eventLog]) memory.forget(key)
    }
  }

  #onFramePart(producer: string, body: Frame, at: number): void {
    const { number, hash } = body.block
    const frame = `${producer} ${body.frameDigest}`
    const bytes = (this.#frameBytes.get(frame) ?? 0) + body.bytes.length
    this.#frameBytes.set(frame, bytes)
    if (body.index + 1 < body.count) return
    this.#frameBytes.clear() // also drops frames that a master left unfinished
    this.#feedHead = number
    this.#timelines.observe({ number, hash, parent: body.parent, transactions: null, timestampMs: null }, at)
    this.#timelines.published(hash, { at, by: producer, bytes })
    const before = this.#leader.published(producer, at, this.#blockTimeMs())
    if (before !== undefined)
      this.#eventLog.addEvent('ok', `${producer} took over from ${before} as leader.`, at)
  }
}

/**
 * Builds a status document from one collection of reports, for `drover status`. It has no blocks, events or
 * resource usage.
 *
 * @param at when the reports were collected, in Unix milliseconds
 * @param expected the members that the cluster file lists
 * @returns the document, and the gateways' merged report if any gateway responded
 */
export function statusFromReports(
  reports: ClusterReports,
  at: number,
  expected: readonly ExpectedMember[] = [],
): { readonly status: ClusterStatus; readonly report: GatewayReport | undefined } {
  const model = new ViewModel(() => null, Number.NEGATIVE_INFINITY, expected)
  model.onReports(reports, at)
  model.tick(at)
  const document = model.document(at)
  const { verdict } = document
  // One collection does not show when a condition began.
  const since = verdict.since === at ? null : verdict.since
  return { status: { ...document, verdict: { ...verdict, since } }, report: model.report() }
}

/** Summarizes the fields of a report whose change is pushed to the page immediately. */
function changeKey({ heads, replicas, masters, conditions, service }: GatewayReport): string {
  return [
    heads[0]?.hash,
    replicas.map(({ phase }) => phase),
    masters.map(({ client }) => client),
    conditions,
    service,
  ].join()
}

type Frame = Extract<FeedRecord['body'], { kind: 'framePart' }>

const NO_LOAD: Load = { methods: [], p50Ms: null, p99Ms: null }

function servedIn(
  report: GatewayReport | undefined,
  measured: MetricsSummary | undefined,
): ClusterStatus['served'] {
  if (report === undefined || report.head === null) return null
  const { head, safe, finalized } = report
  return { number: head.number, safe, finalized, rollbacks: measured?.rollbacks ?? null }
}

/** Tracks a reorg, and logs it once the served head has reached the new branch. */
function createReorgTracker(timelines: BlockTimelines, eventLog: EventLog) {
  let open: { readonly replaced: number; readonly from: number } | undefined
  return {
    /** Sets the execution client's head. @param served the block number of the served head */
    setHead(hash: string, served: number | undefined): void {
      const replaced = timelines.setHead(hash)
      if (replaced > 0) open = { replaced: (open?.replaced ?? 0) + replaced, from: open?.from ?? served ?? 0 }
    },
    served({ number, hash }: { readonly number: number; readonly hash: string }, at: number): void {
      if (open === undefined || !timelines.isCanonical(hash)) return
      const { replaced, from } = open
      open = undefined
      const to = number.toLocaleString('en')
      const how =
        number === from
          ? `stayed at block ${to}`
          : number > from
            ? `advanced to block ${to}`
            : `rolled back from block ${from.toLocaleString('en')} to ${to}`
      const what = `Reorg replaced ${replaced} ${replaced === 1 ? 'block' : 'blocks'}.`
      eventLog.addEvent(number < from ? 'warning' : 'ok', `${what} The served head ${how}.`, at)
    },
  }
}
