/**
 * State machine that derives the served head, the block that a gateway calls `latest`, from the status
 * messages of replicas and masters (see README.md). Each RPC thread of a replica sends its own statuses, and
 * is called a *stream*. A `group` is the member to which a stream belongs. A status *claims* a head for a
 * feed position, and a vote among the claims *decides* that position.
 *
 * This file combines three machines: `liveness.ts` detects silent replicas, `claims.ts` counts the votes, and
 * `head-switch.ts` holds the served head, and keeps it from moving to an earlier position. This file asks the
 * replicas where the feed ends, and proposes decided heads to the head switch. A head is proposed once half
 * of the live replicas have it, or once one has had it for the quorum timeout, which is at most 100 ms.
 *
 * A replica at a later position can also serve every earlier head from its history. If a reorg has removed
 * that head, the replica responds that it does not have it, and another replica is tried.
 */
import { covers } from '#ethereum/chain/part.ts'
import { type ClaimsEffect, stepClaims, CLAIM_TIMEOUT_MS } from './claims.ts'
import {
  type DecidedHead,
  fallsShortOf,
  isNodeHead,
  type Rollbacks,
} from '#ethereum/chain/block/decided-head.ts'
import { createHeadSwitch, type HeadSwitch, stepHeadSwitch } from './head-switch.ts'
import { livenessTickMs, stepLiveness } from './liveness.ts'
import {
  createBlockTimeEstimate,
  observeBlock,
  type BlockTimeEstimate,
  quorumTimeoutMs,
} from './quorum-timeout.ts'
import {
  routableStreams,
  createStreams,
  type Entry,
  groupsOf,
  holdersOf,
  removeStream,
  partOf,
  type Status,
  type Streams,
  streamsOf,
  recordStatus,
  votersAt,
} from './streams.ts'
import { type SoleClaim, trackSoleClaim, withOverruled } from './sole-claim.ts'

/** Retry interval for requesting the end of the feed. */
export const FEED_END_RETRY_MS = 500

export type HeadInput =
  | ({ readonly kind: 'status' } & Status)
  | { readonly kind: 'lost'; readonly id: string; readonly nowMs: number }
  /**
   * Moves the deadline of a stream's next status, which is now due earlier than its last status announced.
   */
  | { readonly kind: 'due'; readonly id: string; readonly dueMs: number; readonly nowMs: number }
  /** One past the last position of the feed, read after the request with this nonce. */
  | { readonly kind: 'feedEnd'; readonly nonce: number; readonly next: number; readonly nowMs: number }
  /** Requests the end of the feed again, as at startup. No later head is served until that end is applied. */
  | { readonly kind: 'readEnd'; readonly nonce: number; readonly nowMs: number }
  | { readonly kind: 'tick'; readonly nowMs: number }

export type HeadEffect =
  | { readonly kind: 'serve'; readonly head: DecidedHead }
  | { readonly kind: 'requestFeedEnd'; readonly id: string; readonly nonce: number }
  /** This stream is silent: abandon its requests in flight. */
  | { readonly kind: 'evict'; readonly id: string }
  /** The member claimed a head other than the decided one. Its streams receive no requests until `trust`. */
  | {
      readonly kind: 'distrust'
      readonly group: string
      readonly position: number
      readonly streams: readonly string[]
    }
  | { readonly kind: 'trust'; readonly group: string }
  /** The head is stalled: a later head exists but cannot be served. `released` follows when it can. */
  | { readonly kind: 'held'; readonly position: number; readonly reason: StallReason }
  | { readonly kind: 'released' }
  /** Sets the timer for the next `tick`, in place of any earlier one. */
  | { readonly kind: 'arm'; readonly atMs: number }

/**
 * Why the head is stalled:
 * - `disputed`: members claim different heads.
 * - `unconfirmed`: too few members claim the head.
 * - `rejected`: its finalized block is below the served one, or no trusted replica has it.
 */
export type StallReason = 'disputed' | 'unconfirmed' | 'rejected'

export interface ServedHead extends Streams {
  /** Identifies the current request for the end of the feed. */
  nonce: number
  readonly headSwitch: HeadSwitch
  readonly blockTime: BlockTimeEstimate
  /** The end of the feed at startup. Nothing is served until it is known. */
  startEnd: number | undefined
  /**
   * The summary of the reorgs that have lowered the feed's head, as reported by a replica that had the served
   * head when it was chosen.
   */
  rollbacks?: Rollbacks | undefined
  /** Set if only one replica has reached the served head, so that it may turn out to be wrong. */
  soleClaim?: SoleClaim | undefined
  /** When the end of the feed was last requested. */
  requestedMs: number
  /** When the head last moved, or became free to move. A stall is timed from then. */
  movedMs: number
  /** True while a stall is being reported. */
  isHeld: boolean
  /** When the timer fires, or Infinity if it is not set. */
  armedMs: number
}

/**
 * Creates the initial state.
 *
 * @param nonce a random number, so that replies to an earlier run of the gateway are ignored
 */
export function createServedHead(nonce: number): ServedHead {
  return {
    ...createStreams(),
    nonce,
    headSwitch: createHeadSwitch(),
    blockTime: createBlockTimeEstimate(),
    startEnd: undefined,
    requestedMs: Number.NEGATIVE_INFINITY,
    movedMs: Number.NEGATIVE_INFINITY,
    isHeld: false,
    armedMs: Number.POSITIVE_INFINITY,
  }
}

/** Returns the head that requests are bound to, or undefined if they must wait. */
export function servedHead(view: ServedHead): DecidedHead | undefined {
  return view.headSwitch.served
}

/**
 * Returns the served head or, while the feed's end is unknown, the latest head that a replica has. The latter
 * may be older than a head that was served before, so no request may be bound to it.
 */
export function replicasHead(view: ServedHead): DecidedHead | undefined {
  return (
    servedHead(view) ??
    streamsOnFeed(view)
      .map(([, { head }]) => head)
      .sort((a, b) => b.position - a.position)
      .find((head) => holdersOf(view, head).length > 0)
  )
}

/**
 * Returns true if the served head has reached `from`, the position of the head of a replica that had applied
 * the feed up to its end. It is then at or after every head that a replica had when that end was requested.
 */
export function hasReachedEnd({ headSwitch: { from, served } }: ServedHead): boolean {
  return from !== undefined && served !== undefined && served.position >= from
}

/**
 * Returns true if the feed has lost the record that decided `past`. That head must have been served before
 * the feed's end was read, or must come from this view. The result is false until this view has reached that end.
 */
export function hasLostHead(view: ServedHead, past: DecidedHead): boolean {
  const feedHead = servedHead(view)
  if (feedHead === undefined || !hasReachedEnd(view)) return false
  const isFeedHeadEarlier = feedHead.position < past.position

  // A node head may carry the position of any record, even of one that decided no head. An earlier head alone
  // then proves nothing, so also require that the feed ends before that position.
  if (isNodeHead(past)) return isFeedHeadEarlier && (view.startEnd as number) <= past.position

  // A truncated feed reuses positions, so the loss may also show only as a lower block that no reorg explains.
  return isFeedHeadEarlier || fallsShortOf(past, feedHead, rollbacksOf(view))
}

/**
 * Returns the rollbacks that can explain why the served head is lower than an earlier one: the feed's reorgs,
 * and the loss of a head that only one replica had claimed and that was then overruled.
 */
export function rollbacksOf(view: ServedHead): Rollbacks | undefined {
  return withOverruled(view.rollbacks, view.soleClaim)
}

/** Returns the ids of the streams that can serve the served head; none while no head is served. */
export function holders(view: ServedHead): string[] {
  const served = servedHead(view)
  if (served === undefined) return []
  return holdersOf(view, served).map(([id]) => id)
}

/** Counts the replicas that can serve the served head. */
export function countHoldingReplicas(view: ServedHead): number {
  const served = servedHead(view)
  if (served === undefined) return 0
  return new Set(holdersOf(view, served).map(([, { group }]) => group)).size
}

/** Applies one input, in place, and returns the effects to execute. */
export function step(view: ServedHead, input: HeadInput): HeadEffect[] {
  const effects: HeadEffect[] = []
  const { nowMs } = input

  switch (input.kind) {
    case 'status': {
      // Stop here for a mere heartbeat, because ticks handle whatever changes with time alone. Continue if
      // the stream's next status is due before the armed timer, which must then be set earlier.
      const isHeartbeat = !recordStatus(view, input)
      if (isHeartbeat && livenessTickMs(view.liveness, nowMs) >= view.armedMs) return effects
      break
    }
    case 'lost':
      removeStream(view, input.id)
      break
    case 'due':
      stepLiveness(view.liveness, input)
      break
    case 'feedEnd':
      if (input.nonce === view.nonce) view.startEnd ??= input.next
      break
    case 'readEnd':
      readEndAgain(view, input.nonce)
      break
    case 'tick':
      view.armedMs = Number.POSITIVE_INFINITY
      for (const id of stepLiveness(view.liveness, input)) effects.push({ kind: 'evict', id })
      break
  }

  if (mayBeTruncated(view)) readEndAgain(view, (view.nonce + 1) >>> 0)
  requestFeedEnd(view, nowMs, effects)

  const heads = countClaims(view, nowMs, effects)
  propose(view, heads, nowMs, effects)

  const served = servedHead(view)
  const isNew = effects.some(({ kind }) => kind === 'serve')
  view.soleClaim = served && trackSoleClaim(view, view.soleClaim, { head: served, isNew })

  detectStall(view, heads, nowMs, effects)
  arm(view, heads, nowMs, effects)
  return effects
}

/** Forgets the end of the feed, so that it is requested again and no later head is served until it is applied. */
function readEndAgain(view: ServedHead, nonce: number): void {
  view.nonce = nonce
  view.startEnd = undefined
  view.requestedMs = Number.NEGATIVE_INFINITY
  view.headSwitch.from = undefined
}

/**
 * Returns true if the feed may have lost its newest records: no replica is at the served position, although
 * one has as high a block. Reading the feed's end settles the question.
 */
function mayBeTruncated(view: ServedHead): boolean {
  const { from, served } = view.headSwitch
  if (from === undefined || served === undefined) return false

  const heads = streamsOnFeed(view).map(([, { head }]) => head)
  return (
    heads.every(({ position }) => position < served.position) &&
    heads.some(({ head }) => head.number >= served.head.number)
  )
}

/**
 * Returns the streams that may receive requests, without those that have read records which the feed has
 * lost.
 */
function streamsOnFeed(view: ServedHead): readonly Entry[] {
  return routableStreams(view).filter(([, { isAheadOfFeed }]) => !isAheadOfFeed)
}

/** Asks all replicas for the end of the feed, while it is unknown and at most once per retry interval. */
function requestFeedEnd(view: ServedHead, nowMs: number, effects: HeadEffect[]): void {
  if (view.startEnd !== undefined || nowMs < view.requestedMs + FEED_END_RETRY_MS) return

  for (const [id, { role }] of view.streams) {
    if (role === 'master') continue
    effects.push({ kind: 'requestFeedEnd', id, nonce: view.nonce })
    view.requestedMs = nowMs
  }
}

/** The outcome of the vote on one feed position. */
type Head = Extract<ClaimsEffect, { kind: 'decided' | 'undecided' }>

/** Counts the votes for the served position and for all later positions that a voter has claimed. */
function countClaims(view: ServedHead, nowMs: number, effects: HeadEffect[]): readonly Head[] {
  const heads: Head[] = []
  const voters = votersAt(view, nowMs)
  const from = servedHead(view)?.position ?? 0

  for (const effect of stepClaims(view.claims, { kind: 'count', voters, from, nowMs })) {
    if (effect.kind === 'decided' || effect.kind === 'undecided') heads.push(effect)
    else if (effect.kind === 'trust') effects.push(effect)
    else effects.push({ ...effect, streams: streamsOf(view, effect.group) })
  }
  return heads
}

/**
 * Proposes the newest head that may be served and that enough replicas have. A head also waits up to
 * `CLAIM_TIMEOUT_MS` for a replica whose data no other one has (`losesPart`).
 */
function propose(view: ServedHead, heads: readonly Head[], nowMs: number, effects: HeadEffect[]): void {
  const onFeed = streamsOnFeed(view)
  applyFeedEnd(view, onFeed, nowMs)

  const replicas = groupsOf(onFeed).size
  for (const outcome of heads.toReversed()) {
    if (outcome.kind === 'undecided') continue
    const { head, sinceMs } = outcome

    const holding = groupsOf(holdersOf(view, head)).size
    if (holding === 0) continue

    // Wait a moment for half of the replicas, and longer for one whose data no other replica has.
    const isOnHalf = 2 * holding >= replicas
    if (!isOnHalf && nowMs < sinceMs + quorumTimeoutMs(view.blockTime)) continue
    if (nowMs < sinceMs + CLAIM_TIMEOUT_MS && losesPart(view, head)) continue

    // The proposal has no effects if the head is served already, or may not follow the served one.
    const serveEffects = stepHeadSwitch(view.headSwitch, { kind: 'propose', head })
    if (serveEffects.length === 0) continue
    effects.push(...serveEffects)

    const holderOnFeed = holdersOf(view, head).find(([, stream]) => !stream.isAheadOfFeed)?.[1]
    view.rollbacks = holderOnFeed?.rollbacks ?? view.rollbacks
    view.movedMs = nowMs
    observeBlock(view.blockTime, head.head.number, nowMs)
    return
  }
}

/** Sets the first position that may be served, once a replica has applied the feed up to its end. */
function applyFeedEnd(view: ServedHead, streams: readonly Entry[], nowMs: number): void {
  const end = view.startEnd
  if (end === undefined || view.headSwitch.from !== undefined) return

  const positions = streams.filter(([, { applied }]) => applied >= end).map(([, { head }]) => head.position)
  if (positions.length === 0) return

  // Forget the served head if the whole feed leads to an earlier position, because the feed has then lost its
  // newest records.
  if (Math.max(...positions) < (servedHead(view)?.position ?? 0)) view.headSwitch.served = undefined

  stepHeadSwitch(view.headSwitch, { kind: 'endApplied', position: Math.min(...positions) })
  view.movedMs = nowMs
}

/**
 * Returns true if moving to `next` would leave a part of the chain without a replica. Replicas with `--serve
 * state` and `--serve index` cannot substitute for each other, nor can an on-demand replica for a complete one.
 */
function losesPart(view: ServedHead, next: DecidedHead): boolean {
  const served = servedHead(view)
  if (served === undefined) return false

  const before = holdersOf(view, served)
  const after = holdersOf(view, next)
  const hasState = (entries: readonly Entry[]): boolean => entries.some(([, one]) => one.hasFullState)
  return !covers(partOf(after), partOf(before)) || (hasState(before) && !hasState(after))
}

/** Reports a stall when a later head has been waiting for longer than members need to agree. */
function detectStall(view: ServedHead, heads: readonly Head[], nowMs: number, effects: HeadEffect[]): void {
  const waiting = view.headSwitch.from === undefined ? [] : waitingHeads(view, heads)
  const late = waiting.find(({ sinceMs }) => nowMs >= Math.max(sinceMs, view.movedMs) + CLAIM_TIMEOUT_MS)
  if (view.isHeld === (late !== undefined)) return

  view.isHeld = late !== undefined
  if (late === undefined) effects.push({ kind: 'released' })
  else effects.push({ kind: 'held', position: late.position, reason: stallReason(late) })
}

function stallReason(head: Head): StallReason {
  if (head.kind === 'decided') return 'rejected'
  return head.disputed ? 'disputed' : 'unconfirmed'
}

/** Returns the positions after the served one. */
function waitingHeads(view: ServedHead, heads: readonly Head[]): readonly Head[] {
  const served = servedHead(view)?.position ?? -1
  return heads.filter(({ position }) => position > served)
}

/** Arms a single timer for the earliest deadline at which time alone changes the state. */
function arm(view: ServedHead, heads: readonly Head[], nowMs: number, effects: HeadEffect[]): void {
  // Each waiting head has three deadlines: the two waits in `propose` end, and `detectStall` reports it.
  const deadlines = [livenessTickMs(view.liveness, nowMs)]
  for (const { sinceMs } of waitingHeads(view, heads))
    deadlines.push(
      sinceMs + quorumTimeoutMs(view.blockTime),
      sinceMs + CLAIM_TIMEOUT_MS,
      Math.max(sinceMs, view.movedMs) + CLAIM_TIMEOUT_MS,
    )
  if (view.startEnd === undefined) deadlines.push(view.requestedMs + FEED_END_RETRY_MS)

  const atMs = Math.min(...deadlines.filter((deadline) => deadline > nowMs))
  if (atMs >= view.armedMs) return // the armed timer fires first and re-arms

  view.armedMs = atMs
  effects.push({ kind: 'arm', atMs })
}
