/**
 * Tracks the status messages of replicas and masters: which members may vote on heads, and which may receive
 * requests. A master has one *stream* of statuses, and a replica has one for each RPC thread.
 *
 * A status *claims* a head for a feed position, and the replicas' claims are the votes. A member is *trusted*
 * unless it has recently claimed another head than the one that won.
 */
import { type NeededPart, type Part, unionOf } from '#ethereum/chain/part.ts'
import { type Claims, createClaims, isTrusted, type Role, stepClaims, vouchesFor } from './claims.ts'
import {
  type DecidedHead,
  fallsShortOf,
  isNodeHead,
  type Rollbacks,
  sameHead,
} from '#ethereum/chain/block/decided-head.ts'
import { createLiveness, isAlive, type Liveness, STATUS_TIMEOUT_MS, stepLiveness } from './liveness.ts'

/**
 * A silent replica keeps its vote for this long. Otherwise a faulty replica would decide alone as soon as the
 * others pause.
 */
const VOTE_KEPT_MS = 10_000

/** One status message of a replica's stream or of a master. */
export interface Status {
  /** Identifies a master, or one stream of a replica. Each stream receives requests independently. */
  readonly id: string
  /** The member process. Streams of one group are threads over the same store, and count as one vote. */
  readonly group: string
  /** A master only confirms heads. It serves none and has no vote. */
  readonly role: Role
  /**
   * The part of the chain that it stores: the `state`, the `index` of transactions, receipts and logs, or by
   * default `all`.
   */
  readonly holds?: Part | undefined
  readonly hasFullState?: boolean | undefined
  /** Every head decided before this feed position is applied. */
  readonly applied: number
  readonly head: DecidedHead
  /**
   * Heads that it has passed since its last status. Without them, two members that skip different positions
   * would never agree.
   */
  readonly passed?: readonly DecidedHead[]
  /** False while it is catching up or draining. */
  readonly routable: boolean
  /** Set if its feed has been silent for too long. */
  readonly isStale?: boolean | undefined
  /** Set if the feed has lost records that it has read. Its positions then mean nothing, and it has no vote. */
  readonly isAheadOfFeed?: boolean | undefined
  /** A summary of the reorgs that have lowered the head or the safe block on its feed. */
  readonly rollbacks?: Rollbacks | undefined
  /** How long the stream may now be silent. Default: as long as on a LAN. */
  readonly timeoutMs?: number
  readonly nowMs: number
}

/** What is kept of a stream's last status. */
export interface Stream extends Pick<Status, 'hasFullState' | 'isAheadOfFeed' | 'rollbacks'> {
  readonly group: string
  readonly role: Role
  readonly holds: Part
  readonly applied: number
  readonly head: DecidedHead
  /** When its vote expires. Only a routable replica has a vote. */
  readonly votesUntilMs: number
  readonly isStale: boolean
}

export interface Streams {
  readonly streams: Map<string, Stream>
  /** Monitors routable replicas only: not masters, nor replicas that are catching up or draining. */
  readonly liveness: Liveness
  readonly claims: Claims
}

export type Entry = readonly [id: string, stream: Stream]

export function createStreams(): Streams {
  return { streams: new Map(), liveness: createLiveness(), claims: createClaims() }
}

/** Records a status, and returns whether it contains anything new. Most statuses are only heartbeats. */
export function recordStatus(view: Streams, status: Status): boolean {
  const { id, group, role, applied, head, passed = [], routable, isAheadOfFeed, rollbacks, nowMs } = status
  const isVoter = routable && role === 'replica'
  const isStale = status.isStale === true
  const before = view.streams.get(id)

  const isRepeated =
    isVoter &&
    isAlive(view.liveness, id) &&
    before?.applied === applied &&
    before.isStale === isStale &&
    before.isAheadOfFeed === isAheadOfFeed &&
    sameHead(before.head, head) &&
    passed.length === 0

  view.streams.set(id, {
    group,
    role,
    holds: status.holds ?? 'all',
    hasFullState: status.hasFullState,
    applied,
    head,
    votesUntilMs: isVoter && !isAheadOfFeed ? nowMs + VOTE_KEPT_MS : 0,
    isAheadOfFeed,
    rollbacks,
    isStale,
  })

  const { timeoutMs = STATUS_TIMEOUT_MS.min } = status
  stepLiveness(view.liveness, isVoter ? { kind: 'seen', id, nowMs, timeoutMs } : { kind: 'left', id })

  if (!isRepeated) recordClaims(view.claims, status, before)
  return !isRepeated
}

/** Records the heads of a status as the claims of its member. */
function recordClaims(claims: Claims, status: Status, before: Stream | undefined): void {
  const { group, role, head, passed = [], routable, isAheadOfFeed, nowMs } = status

  // Drop the member's claims if the feed has lost records that it has read. A replica may rejoin the
  // truncated feed between two statuses, which shows only as a lower position. A master restarts instead.
  if (isAheadOfFeed || (role === 'replica' && head.position < (before?.head.position ?? 0)))
    stepClaims(claims, { kind: 'left', group })

  if (routable && !isAheadOfFeed)
    for (const one of [...passed, head]) stepClaims(claims, { kind: 'claim', group, role, head: one, nowMs })
}

/**
 * Removes a stream. A member's claims are dropped with its last stream, so a restarted replica starts with a
 * clean record.
 */
export function removeStream(view: Streams, id: string): void {
  const group = view.streams.get(id)?.group
  view.streams.delete(id)
  stepLiveness(view.liveness, { kind: 'left', id })
  if (group !== undefined && streamsOf(view, group).length === 0)
    stepClaims(view.claims, { kind: 'left', group })
}

/** Returns the replicas that have a vote. Stale ones have it only while all are stale. */
export function votersAt({ streams }: Streams, nowMs: number): ReadonlySet<string> {
  const voters = [...streams].filter(([, { votesUntilMs }]) => nowMs < votesUntilMs)
  const current = voters.filter(([, { isStale }]) => !isStale)
  return groupsOf(current.length > 0 ? current : voters)
}

/** Returns the streams of live, trusted replicas. */
export function routableStreams({ streams, liveness, claims }: Streams): readonly Entry[] {
  return [...streams].filter(([id, { group }]) => isAlive(liveness, id) && isTrusted(claims, group))
}

/** Returns the ids of one member's streams. */
export function streamsOf({ streams }: Streams, group: string): readonly string[] {
  return [...streams].filter(([, stream]) => stream.group === group).map(([id]) => id)
}

/** Returns the members to which these streams belong. */
export function groupsOf(entries: readonly Entry[]): ReadonlySet<string> {
  return new Set(entries.map(([, { group }]) => group))
}

/** Returns the union of the parts of the chain that these replicas store. */
export function partOf(entries: readonly Entry[]): NeededPart {
  return entries.reduce<NeededPart>((sum, [, { holds }]) => unionOf(sum, holds), 'headers')
}

/** Returns the holders of a head: the streams of live replicas that can serve it and do not contradict it. */
export function holdersOf({ streams, liveness, claims }: Streams, head: DecidedHead): readonly Entry[] {
  // Match a node head by its block hash, because it has no feed position that a replica could claim.
  if (isNodeHead(head))
    return routableStreams({ streams, liveness, claims }).filter(
      ([, stream]) => stream.head.head.hash === head.head.hash,
    )

  const holds = (stream: Stream): boolean => {
    // Match by block hash here too, because this stream's positions refer to records that the feed has lost.
    if (stream.isAheadOfFeed) return stream.head.head.hash === head.head.hash

    // Require that the replica has reached the head's position, that its own head and safe block are not
    // lower unless a reorg explains it, and that its claims agree with this head.
    return (
      stream.head.position >= head.position &&
      !fallsShortOf(head, stream.head, stream.rollbacks) &&
      vouchesFor(claims, stream.group, head)
    )
  }
  return [...streams].filter(([id, stream]) => isAlive(liveness, id) && holds(stream))
}
