/**
 * The dashboard's view model: merges the reports of all sources into one status document.
 *
 * It does no I/O. Each source passes in what it received and when. A source may disconnect and return at any
 * time; the state of its member shows that, and the rest of the document keeps updating.
 */
import { isPlausibleBlockTime, medianGapMs } from '#chain/header/timestamps.ts'
import type { Status } from '#link/client.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import type { ClusterStatus, ResourceUsage, DevCapabilities, Traffic } from '#dashboard/contract.ts'
import { type GatewayReport, hasPartialState, meanBlockTimeMs } from '#dashboard/gateway-report.ts'
import { computeVerdict } from '#dashboard/verdict.ts'
import { createClockOffsets } from './clock-offsets.ts'
import { createEventLog, type EventLog } from './event-log.ts'
import { createMemberStatuses } from './member-statuses.ts'
import { independenceOf } from './independence.ts'
import { createBlockTimelines, type ObservedBlock, type BlockTimelines } from './block-timelines.ts'
import { createLeaderTracker } from './leader.ts'
import { describeMembers, type MemberInputs } from './members.ts'
import type { Load } from './traffic.ts'

/** How long a member's history is kept after the gateway stops listing it. */
const UNLISTED_RETENTION_MS = 900_000
/** A gateway sends two statuses a second, so it counts as down after this long without one. */
const GATEWAY_SILENT_MS = 1_250
const SECONDS_SHOWN = 60

export interface MetricsSummary {
  readonly load: Load
  readonly costs: ReadonlyMap<string, ResourceUsage>
  /** How often the served head has moved to a lower block number. */
  readonly rollbacks: number | null
}

/** Sources report through these methods. A boolean result says whether the page has something new to show. */
export interface ViewModel {
  /** Records new blocks of the execution client's chain, oldest first. */
  onClientBlocks(blocks: readonly ObservedBlock[], at: number): void
  setClientConnected(isConnected: boolean): void
  onFeedRecord(record: FeedRecord, at: number): boolean
  onFeedLost(): void
  onMemberStatus(address: string, status: Status, at: number): boolean
  onMemberLost(address: string): void
  onGatewayStatus(report: GatewayReport, at: number): boolean
  onGatewayLost(): void
  onMetrics(onMetrics: MetricsSummary): void
  /** Samples the request rate. Call it once a second. */
  tick(at: number): void
  document(at: number): ClusterStatus
}

export function createViewModel(dev: () => DevCapabilities | null, startedAt: number): ViewModel {
  const timelines = createBlockTimelines()
  const eventLog = createEventLog()
  const statuses = createMemberStatuses()
  const leader = createLeaderTracker()
  const clocks = createClockOffsets()
  const reorg = createReorgTracker(timelines, eventLog)
  /** Bytes received so far for each incomplete frame. */
  const frames = new Map<string, number>()
  const routableAt = new Map<string, number>()
  const listedAt = new Map<string, number>()
  let measured: MetricsSummary | undefined
  let report: GatewayReport | undefined
  let gatewayAt = Number.NEGATIVE_INFINITY
  let isGatewayLost = false
  let isClientConnected: boolean | undefined
  let clientVersion: string | null = null
  let feedHead: number | undefined
  let perSecond: readonly number[] = []
  let currentVerdict = { title: '', at: startedAt }

  const blockTimeMs = (): number | null => {
    const stampedMs = timelines.headerBlockTimeMs() ?? 0
    if (isPlausibleBlockTime(stampedMs)) return stampedMs
    const seenMs = medianGapMs(
      timelines.list().flatMap(({ replaced, firstSeenAt }) => (replaced ? [] : firstSeenAt)),
    )
    return seenMs ?? (report === undefined ? null : meanBlockTimeMs(report))
  }
  const isGatewayUp = (at: number): boolean => !isGatewayLost && at - gatewayAt < GATEWAY_SILENT_MS
  const factsAt = (at: number): MemberInputs => ({
    ...{ at, startedAt, report, gatewayAt, routableAt, isClientConnected, clientVersion, feedHead },
    ...{ isGatewayUp: isGatewayUp(at), leader: leader.name(), blockTimeMs: blockTimeMs() },
  })
  /**
   * Drops members that the gateway has not listed for a while, because a member may get a new address at each
   * start.
   */
  const forgetUnlisted = ({ masters, replicas }: GatewayReport, at: number): void => {
    for (const { address } of [...masters, ...replicas]) listedAt.set(address, at)
    for (const [address, lastAt] of listedAt) {
      if (at - lastAt <= UNLISTED_RETENTION_MS) continue
      for (const times of [listedAt, routableAt]) times.delete(address)
      for (const memory of [statuses, eventLog]) memory.forget(address)
    }
  }
  const frameEnded = (producer: string, body: Frame, at: number): void => {
    const { number, hash } = body.block
    const frame = `${producer} ${body.frameDigest}`
    const bytes = (frames.get(frame) ?? 0) + body.bytes.length
    frames.set(frame, bytes)
    if (body.index + 1 < body.count) return
    frames.clear() // also drops frames that a master left unfinished
    feedHead = number
    timelines.observe({ number, hash, parent: body.parent, transactions: null, timestampMs: null }, at)
    timelines.published(hash, { at, by: producer, bytes })
    const before = leader.published(producer, at, blockTimeMs())
    if (before !== undefined) eventLog.addEvent('ok', `${producer} took over from ${before} as leader.`, at)
  }

  return {
    onClientBlocks(blocks, at) {
      for (const block of blocks) timelines.observe(block, at)
      const head = blocks.at(-1)
      if (head !== undefined) reorg.setHead(head.hash, report?.head?.number)
    },
    setClientConnected: (isConnected) => void (isClientConnected = isConnected),
    onFeedRecord({ producer, body, writtenAtMs = 0 }, receivedAt) {
      const ownTime = clocks.of(producer, writtenAtMs, receivedAt)
      const at = ownTime(writtenAtMs)
      if (body.kind === 'heartbeat') clientVersion = body.client.version
      if (body.kind === 'framePart') frameEnded(producer, body, at)
      // If the execution client is followed directly, it reports its head sooner than the feed does.
      if (body.kind === 'headEvent' && isClientConnected !== true) {
        timelines.seenByClient(body.head.hash, ownTime(body.receivedAtMs ?? 0))
        // A lagging master reports an ancestor of the head, which is not a reorg.
        if (!timelines.isCanonical(body.head.hash)) reorg.setHead(body.head.hash, report?.head?.number)
      }
      return body.kind !== 'heartbeat'
    },
    onFeedLost() {
      feedHead = undefined
    },
    onMemberStatus(address, status, at) {
      const before = statuses.get(address, at)?.status
      statuses.update(address, status, at)
      const line = report?.replicas.find((replica) => replica.address === address)
      if (status.kind === 'status' && line !== undefined)
        timelines.applied(status.head.head.hash, line.id, at - (status.headAgeMs ?? 0))
      return before?.phase !== status.phase || before.head?.head.hash !== status.head?.head.hash
    },
    onMemberLost: statuses.lost,
    onGatewayStatus(latest, at) {
      const hasChanged = !isGatewayUp(at) || report === undefined || changeKey(report) !== changeKey(latest)
      report = latest
      gatewayAt = at
      isGatewayLost = false
      forgetUnlisted(latest, at)
      if (latest.leader != null) leader.claimed(latest.leader)
      for (const { address, routable } of latest.replicas) if (routable) routableAt.set(address, at)
      for (const { hash, ageMs } of latest.heads.toReversed())
        timelines.served(hash, Math.round((at - ageMs) * 10) / 10)
      const newest = latest.heads[0]
      if (newest !== undefined) reorg.served(newest, at)
      return hasChanged
    },
    onGatewayLost() {
      isGatewayLost = true
    },
    onMetrics(summary) {
      measured = summary
    },
    tick(at) {
      const now = isGatewayUp(at) ? (report?.requestsPerSecond ?? 0) : 0
      if (report !== undefined) perSecond = [...perSecond, now].slice(-SECONDS_SHOWN)
    },
    document(at) {
      const costOf = (id: string): ResourceUsage | null => measured?.costs.get(id) ?? null
      const members = describeMembers(factsAt(at), { statuses, timelines, eventLog, costOf })
      const served = servedIn(report, measured)
      const failed = isGatewayUp(at) ? (report?.failedInLastMinute ?? null) : null
      const traffic: Traffic = { ...NO_LOAD, ...(isGatewayUp(at) && measured?.load), perSecond, failed }
      const chain = {
        ...{ id: report?.chainId ?? null, blockTimeMs: blockTimeMs() },
        hasPartialState: report !== undefined && hasPartialState(report),
      }
      const input = { chain, members, served, traffic, dev: dev() }
      const verdict = computeVerdict({ ...input, dispute: report?.dispute })
      if (verdict.title !== currentVerdict.title) currentVerdict = { title: verdict.title, at }
      return {
        ...{ at, ...input },
        ...{
          verdict: { ...verdict, since: verdict.since ?? currentVerdict.at },
          independence: report === undefined ? null : independenceOf(report),
          blocks: timelines.list(),
          events: eventLog.events(),
        },
      }
    },
  }
}

/**
 * Builds a status document from a single gateway report, for `drover status`. It has no blocks, events or
 * resource usage.
 *
 * @param at when the report was received, in Unix milliseconds
 */
export function statusFromGateway(report: GatewayReport, at: number): ClusterStatus {
  const model = createViewModel(() => null, Number.NEGATIVE_INFINITY)
  model.onGatewayStatus(report, at)
  model.tick(at)
  const document = model.document(at)
  const { verdict } = document
  // A single status does not show when a condition began.
  return { ...document, verdict: { ...verdict, since: verdict.since === at ? null : verdict.since } }
}

/** Summarizes the fields of a report whose change is pushed to the page immediately. */
function changeKey({ heads, replicas, masters, conditions }: GatewayReport): string {
  return [
    heads[0]?.hash,
    replicas.map(({ phase }) => phase),
    masters.map(({ client }) => client),
    conditions,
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
