/**
 * The dashboard's view model: merges the reports of all sources into one status document.
 *
 * It does no I/O. Each source passes in what it received and when. A source may disconnect and return at any
 * time; the state of its member shows that, and the rest of the document keeps updating.
 */
import { isBlockTime, medianGapMs } from '#chain/header/timestamps.ts'
import type { Status } from '#link/client.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import type { ClusterStatus, Cost, DevOffers, Traffic } from '#dashboard/contract.ts'
import { type GatewayPage, hasHoles, paceOf } from '#dashboard/gateway-page.ts'
import { judge } from '#dashboard/judge.ts'
import { createClocks } from './clocks.ts'
import { createDiary, type Diary } from './diary.ts'
import { createHeardMembers } from './heard-members.ts'
import { independenceOf } from './independence.ts'
import { createJourneys, type HeardBlock, type Journeys } from './journeys.ts'
import { createLeader } from './leader.ts'
import { describeMembers, type MemberFacts } from './members.ts'
import type { Load } from './traffic.ts'

/** How long a member's history is kept after the gateway stops listing it. */
const UNLISTED_RETENTION_MS = 900_000
/** A gateway sends two statuses a second, so it counts as down after this long without one. */
const GATEWAY_SILENT_MS = 1_250
const SECONDS_SHOWN = 60

export interface Measured {
  readonly load: Load
  readonly costs: ReadonlyMap<string, Cost>
  /** How often the served head has moved to a lower block number. */
  readonly stepsDown: number | null
}

/** Sources report through these methods. A boolean result says whether the page has something new to show. */
export interface Picture {
  /** Records new blocks of the execution client's chain, oldest first. */
  clientHad(blocks: readonly HeardBlock[], at: number): void
  clientIs(there: boolean): void
  feedTold(record: FeedRecord, at: number): boolean
  feedLost(): void
  memberTold(address: string, status: Status, at: number): boolean
  memberLost(address: string): void
  gatewayTold(page: GatewayPage, at: number): boolean
  gatewayLost(): void
  measured(measured: Measured): void
  /** Samples the request rate. Call it once a second. */
  tick(at: number): void
  document(at: number): ClusterStatus
}

export function createPicture(dev: () => DevOffers | null, startedAt: number): Picture {
  const journeys = createJourneys()
  const diary = createDiary()
  const heard = createHeardMembers()
  const leader = createLeader()
  const clocks = createClocks()
  const reorganisation = createReorganisation(journeys, diary)
  /** Bytes received so far for each incomplete frame. */
  const frames = new Map<string, number>()
  const askedAt = new Map<string, number>()
  const listedAt = new Map<string, number>()
  let measured: Measured | undefined
  let page: GatewayPage | undefined
  let gatewayAt = Number.NEGATIVE_INFINITY
  let isGatewayLost = false
  let isClientThere: boolean | undefined
  let clientVersion: string | null = null
  let feedHead: number | undefined
  let perSecond: readonly number[] = []
  let told = { title: '', at: startedAt }

  const blockTimeMs = (): number | null => {
    const stampedMs = journeys.stampedGapMs() ?? 0
    if (isBlockTime(stampedMs)) return stampedMs
    const seenMs = medianGapMs(journeys.list().flatMap(({ replaced, bornAt }) => (replaced ? [] : bornAt)))
    return seenMs ?? (page === undefined ? null : paceOf(page))
  }
  const isGatewayThere = (at: number): boolean => !isGatewayLost && at - gatewayAt < GATEWAY_SILENT_MS
  const factsAt = (at: number): MemberFacts => ({
    ...{ at, startedAt, page, gatewayAt, askedAt, isClientThere, clientVersion, feedHead },
    ...{ isGatewayThere: isGatewayThere(at), leader: leader.name(), blockTimeMs: blockTimeMs() },
  })
  /**
   * Drops members that the gateway has not listed for a while, because a member may get a new address at each
   * start.
   */
  const forgetUnlisted = ({ masters, replicas }: GatewayPage, at: number): void => {
    for (const { address } of [...masters, ...replicas]) listedAt.set(address, at)
    for (const [address, lastAt] of listedAt) {
      if (at - lastAt <= UNLISTED_RETENTION_MS) continue
      for (const times of [listedAt, askedAt]) times.delete(address)
      for (const memory of [heard, diary]) memory.forget(address)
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
    journeys.heard({ number, hash, parent: body.parent, transactions: null, stampedAt: null }, at)
    journeys.published(hash, { at, by: producer, bytes })
    const before = leader.published(producer, at, blockTimeMs())
    if (before !== undefined) diary.tell('good', `${producer} took over from ${before} as leader.`, at)
  }

  return {
    clientHad(blocks, at) {
      for (const block of blocks) journeys.heard(block, at)
      const head = blocks.at(-1)
      if (head !== undefined) reorganisation.headIs(head.hash, page?.head?.number)
    },
    clientIs: (there) => void (isClientThere = there),
    feedTold({ producer, body, writtenAtMs = 0 }, heardAt) {
      const ownTime = clocks.of(producer, writtenAtMs, heardAt)
      const at = ownTime(writtenAtMs)
      if (body.kind === 'beat') clientVersion = body.client.version
      if (body.kind === 'framePart') frameEnded(producer, body, at)
      // If the execution client is followed directly, it reports its head sooner than the feed does.
      if (body.kind === 'headEvent' && isClientThere !== true) {
        journeys.born(body.head.hash, ownTime(body.heardAtMs ?? 0))
        // A lagging master reports an ancestor of the head, which is not a reorg.
        if (!journeys.isCanonical(body.head.hash)) reorganisation.headIs(body.head.hash, page?.head?.number)
      }
      return body.kind !== 'beat'
    },
    feedLost() {
      feedHead = undefined
    },
    memberTold(address, status, at) {
      const before = heard.get(address, at)?.status
      heard.told(address, status, at)
      const line = page?.replicas.find((replica) => replica.address === address)
      if (status.kind === 'status' && line !== undefined)
        journeys.applied(status.head.head.hash, line.id, at - (status.headAgeMs ?? 0))
      return before?.phase !== status.phase || before.head?.head.hash !== status.head?.head.hash
    },
    memberLost: heard.lost,
    gatewayTold(told, at) {
      const isNews = !isGatewayThere(at) || page === undefined || gistOf(page) !== gistOf(told)
      page = told
      gatewayAt = at
      isGatewayLost = false
      forgetUnlisted(told, at)
      if (told.leader != null) leader.claimed(told.leader)
      for (const { address, routable } of told.replicas) if (routable) askedAt.set(address, at)
      for (const { hash, ageMs } of told.heads.toReversed())
        journeys.served(hash, Math.round((at - ageMs) * 10) / 10)
      const newest = told.heads[0]
      if (newest !== undefined) reorganisation.served(newest, at)
      return isNews
    },
    gatewayLost() {
      isGatewayLost = true
    },
    measured(news) {
      measured = news
    },
    tick(at) {
      const now = isGatewayThere(at) ? (page?.requestsPerSecond ?? 0) : 0
      if (page !== undefined) perSecond = [...perSecond, now].slice(-SECONDS_SHOWN)
    },
    document(at) {
      const costOf = (id: string): Cost | null => measured?.costs.get(id) ?? null
      const members = describeMembers(factsAt(at), { heard, journeys, diary, costOf })
      const served = servedIn(page, measured)
      const failed = isGatewayThere(at) ? (page?.failedInLastMinute ?? null) : null
      const traffic: Traffic = { ...NO_LOAD, ...(isGatewayThere(at) && measured?.load), perSecond, failed }
      const chain = {
        ...{ id: page?.chainId ?? null, blockTimeMs: blockTimeMs() },
        hasHoles: page !== undefined && hasHoles(page),
      }
      const judged = { chain, members, served, traffic, dev: dev() }
      const verdict = judge({ ...judged, dispute: page?.dispute })
      if (verdict.title !== told.title) told = { title: verdict.title, at }
      return {
        ...{ at, ...judged },
        ...{
          verdict: { ...verdict, since: verdict.since ?? told.at },
          independence: page === undefined ? null : independenceOf(page),
          blocks: journeys.list(),
          events: diary.events(),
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
export function documentOf(page: GatewayPage, at: number): ClusterStatus {
  const picture = createPicture(() => null, Number.NEGATIVE_INFINITY)
  picture.gatewayTold(page, at)
  picture.tick(at)
  const document = picture.document(at)
  const { verdict } = document
  // A single status does not show when a condition began.
  return { ...document, verdict: { ...verdict, since: verdict.since === at ? null : verdict.since } }
}

/** Summarizes the fields of a report whose change is pushed to the page immediately. */
function gistOf({ heads, replicas, masters, conditions }: GatewayPage): string {
  return [
    heads[0]?.hash,
    replicas.map(({ phase }) => phase),
    masters.map(({ client }) => client),
    conditions,
  ].join()
}

type Frame = Extract<FeedRecord['body'], { kind: 'framePart' }>

const NO_LOAD: Load = { methods: [], p50Ms: null, p99Ms: null }

function servedIn(page: GatewayPage | undefined, measured: Measured | undefined): ClusterStatus['served'] {
  if (page === undefined || page.head === null) return null
  const { head, safe, finalized } = page
  return { number: head.number, safe, finalized, stepsDown: measured?.stepsDown ?? null }
}

/** Tracks a reorg, and logs it once the served head has reached the new branch. */
function createReorganisation(journeys: Journeys, diary: Diary) {
  let open: { readonly replaced: number; readonly from: number } | undefined
  return {
    /** Sets the execution client's head. @param served the block number of the served head */
    headIs(hash: string, served: number | undefined): void {
      const replaced = journeys.headIs(hash)
      if (replaced > 0) open = { replaced: (open?.replaced ?? 0) + replaced, from: open?.from ?? served ?? 0 }
    },
    served({ number, hash }: { readonly number: number; readonly hash: string }, at: number): void {
      if (open === undefined || !journeys.isCanonical(hash)) return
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
      diary.tell(number < from ? 'watch' : 'good', `${what} The served head ${how}.`, at)
    },
  }
}
