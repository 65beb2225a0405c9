/**
 * The fork choice rule: decides whether a producer's latest head event moves the cluster's head. The result
 * depends only on the records and their order, so every reader reaches the same decision.
 *
 * Numbers in comments refer to the rules in docs/internals/fork-choice.md, where H is the cluster's head, F the floor
 * and X the event's head.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Alarm, FeedEffect } from './effects.ts'
import type { FeedState, StoredHeadEvent, ProducerState } from './machine-state.ts'
import { type BlockTree, sideBlocksRetainedAbove, RETAINED_BLOCKS, type Joined } from './tree.ts'

/**
 * The leader counts as down once another master has sent this many heartbeats since the leader's last record.
 * Counting heartbeats makes the decision independent of clocks.
 */
export const DOWN_AFTER_HEARTBEATS = 3
/** Rule 4d: a branch this far above the highest head so far wins, from any producer. */
const CLEARLY_AHEAD = 2

/**
 * Evaluates a head event and returns its effects. Returns undefined while frames between the event's head
 * and the canonical chain are missing; the event then stays parked.
 */
export function evaluateHeadEvent(
  state: FeedState,
  tree: BlockTree,
  id: string,
  event: StoredHeadEvent,
): FeedEffect[] | undefined {
  // Below the start block there are no frames to distinguish an ancestor of H from another branch, so the
  // block counts as an ancestor.
  if (event.head.number < (state.startBlockNumber ?? 0)) return [] // 2
  const path = tree.pathDown(event.head)
  if (path.kind === 'broken') {
    if (path.missing.number > sideBlocksRetainedAbove(state.floor.number, state.highest)) return undefined
    return isBelowFinal(state, path.missing)
      ? conflict(state, tree, id, event)
      : alarm({ code: 'ancestorPruned', producer: id, head: event.head })
  }
  if (path.at.number < state.floor.number && path.blocks.length > 0) return conflict(state, tree, id, event) // 1
  const effects: FeedEffect[] = []
  if (path.blocks.length > 0 ? wins(state, tree, id, event, path) : isRewind(state, id, event))
    effects.push(move(state, tree, id, event, path))
  effects.push(...updateFinality(state, tree, id, event)) // even if the head did not move
  return effects
}

/**
 * Checks whether the leader is down: there is none, its phase is not `serving`, or another master has sent
 * three heartbeats since its last record.
 */
export function isLeaderDown({ leader: id, producers }: FeedState): boolean {
  const leader = id === undefined ? undefined : producers.get(id)
  if (leader?.phase !== 'serving') return true
  return [...producers.values()].some(
    ({ lastHeartbeats: [thirdLast], lastHeartbeats }) =>
      lastHeartbeats.length === DOWN_AFTER_HEARTBEATS && (thirdLast as number) > leader.lastPosition,
  )
}

/** Lists the masters that follow a connected node, and are not silent. */
export function servingProducers(state: FeedState): [string, ProducerState][] {
  return [...state.producers].filter(
    ([id, producer]) => producer.phase === 'serving' && !isSilent(state, id, producer),
  )
}

/** Checks whether another master has sent three heartbeats since this master's latest record. */
export function isSilent({ producers }: FeedState, id: string, { lastPosition }: ProducerState): boolean {
  return [...producers].some(
    ([other, { lastHeartbeats }]) =>
      other !== id &&
      lastHeartbeats.length === DOWN_AFTER_HEARTBEATS &&
      (lastHeartbeats[0] as number) > lastPosition,
  )
}

function isBelowFinal(state: FeedState, missing: BlockRef): boolean {
  return missing.number <= state.floor.number && missing.number > state.highest - RETAINED_BLOCKS
}

/**
 * Raises the alarm for a head that conflicts with F, unless the event may simply be late. A master that was cut off
 * from the feed publishes its queued heads afterwards, including those that a reorg has replaced since.
 */
function conflict(
  state: FeedState,
  tree: BlockTree,
  producer: string,
  { head, finalized }: StoredHeadEvent,
): FeedEffect[] {
  const finalizesOwnBranch =
    finalized !== undefined &&
    finalized.number <= head.number &&
    !tree.hasForgotten(finalized.number) &&
    !tree.isCanonical(finalized)
  if (head.number <= state.highest && !finalizesOwnBranch) return []
  return alarm({ code: 'conflictsWithFinalized', producer, head, finalized: state.floor })
}

function alarm(what: Alarm): FeedEffect[] {
  return [{ kind: 'alarm', alarm: what }]
}

/**
 * Rule 2: a user has rewound the leader's node to an ancestor of H, which only dev nodes allow. That
 * block's children must still be retained, or the head could never leave it.
 */
function isRewind(state: FeedState, id: string, { head }: StoredHeadEvent): boolean {
  if (!state.allowRewind || id !== state.leader) return false
  return (
    head.number >= sideBlocksRetainedAbove(state.floor.number, state.highest) &&
    head.number < state.head.number
  )
}

function wins(state: FeedState, tree: BlockTree, id: string, event: StoredHeadEvent, path: Joined): boolean {
  const { head } = event
  if (sameBlock(path.at, state.head)) return true // 3
  return (
    finalizesAnother(state, tree, event, path) || // 4a
    id === state.leader || // 4b
    (head.number > state.head.number && isLeaderDown(state)) || // 4c
    head.number >= state.highest + CLEARLY_AHEAD // 4d
  )
}

/** Rule 4a: the event's finalized block is above F and not on H's chain, and X descends from it. */
function finalizesAnother(
  state: FeedState,
  tree: BlockTree,
  { finalized }: StoredHeadEvent,
  path: Joined,
): boolean {
  if (finalized === undefined || finalized.number <= state.floor.number || tree.isCanonical(finalized))
    return false
  return path.blocks.some((block) => sameBlock(block, finalized))
}

function move(
  state: FeedState,
  tree: BlockTree,
  id: string,
  event: StoredHeadEvent,
  path: Joined,
): FeedEffect {
  const from = state.head
  const undo = tree.switchTo(path, from)
  state.head = event.head
  state.highest = Math.max(state.highest, event.head.number)
  state.leader = id
  return {
    kind: 'headMoved',
    from,
    to: event.head,
    by: id,
    join: path.at,
    undo,
    apply: path.blocks.toReversed(),
    ...(event.previousHead === from.hash && { isDirect: true }),
  }
}

function updateFinality(state: FeedState, tree: BlockTree, id: string, event: StoredHeadEvent): FeedEffect[] {
  const { safe, finalized } = state
  // Nodes are trusted for blocks below the base, for which the feed has no frames, and for those below the floor that
  // a restored tree may lack. The safe and finalized heads are below the floor only while the floor is the base.
  const knownFrom = Math.max(state.startBlockNumber ?? 0, state.highest - RETAINED_BLOCKS + 1)
  const onChain = (ref: BlockRef | undefined): ref is BlockRef =>
    ref !== undefined &&
    (ref.number < Math.min(knownFrom, state.floor.number) ||
      (tree.isCanonical(ref) && ref.number <= state.head.number))
  const isSafeOnChain = onChain(safe) // before the floor can rise above it
  if (onChain(event.finalized) && event.finalized.number > state.finalized.number) {
    state.finalized = event.finalized
    if (state.finalized.number > state.floor.number) state.floor = state.finalized
  }
  // The safe block was canonical when the tree pruned it, and no reorg reaches that deep.
  const isSafeTooDeep = safe.number <= state.head.number && tree.hasForgotten(safe.number)
  if (!isSafeTooDeep && !isSafeOnChain) state.safe = onChain(event.safe) ? event.safe : state.finalized
  else if (onChain(event.safe) && movesSafe(state, id, event.head, event.safe)) state.safe = event.safe
  // bor finalizes blocks, but never has a safe one.
  const hasSafe = event.safe !== undefined || safe.number > 0
  if (hasSafe && state.safe.number < state.finalized.number) state.safe = state.finalized
  if (sameBlock(safe, state.safe) && sameBlock(finalized, state.finalized)) return []
  return [{ kind: 'finalityMoved', safe: state.safe, finalized: state.finalized }]
}

/** Checks whether the canonical safe block that a producer reports with `head` replaces the cluster's. */
function movesSafe(state: FeedState, id: string, head: BlockRef, safe: BlockRef): boolean {
  if (safe.number === state.safe.number) return false
  const serving = new Map(servingProducers(state))
  if (safe.number > state.safe.number) {
    // Each heartbeat repeats the last event of an absent node, whose safe block may have been withdrawn since.
    const { phase = 'serving' } = state.producers.get(id) ?? {}
    return phase === 'serving' || (serving.size === 0 && sameBlock(head, state.head))
  }
  // A node that has not reached the safe block cannot have withdrawn it.
  if (!serving.has(id) || head.number < state.safe.number) return false
  return [...serving.values()].every(({ event }) => (event?.event.safe?.number ?? 0) <= safe.number)
}

/** Returns the producers whose latest event has not been evaluated yet, in feed order. */
export function parkedEvents(state: FeedState): [string, NonNullable<ProducerState['event']>][] {
  return [...state.producers]
    .flatMap(([id, { event }]): [string, NonNullable<ProducerState['event']>][] =>
      event && !event.judged ? [[id, event]] : [],
    )
    .toSorted(([, a], [, b]) => a.position - b.position)
}
