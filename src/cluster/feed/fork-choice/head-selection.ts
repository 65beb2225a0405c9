/**
 * The fork choice rule: decides whether a producer's latest head event moves the cluster's head. A producer
 * is a master, and a head event is a record with the head, safe and finalized blocks of its node. The result
 * depends only on the records and their order, so every reader reaches the same decision.
 *
 * In the comments, H is the cluster's head and X the event's head. F is the floor, at or below which no block
 * is ever undone: the finalized block, or the feed's first block (its base) if that is higher. The rules are
 * numbered as in docs/internals/fork-choice.md, and the first that matches applies:
 *
 * 1. If X conflicts with F, H stays.
 * 2. If X is H or one of its ancestors, H stays, unless a dev node was rewound.
 * 3. If X descends from H, H moves to X.
 * 4. If X is on another branch, H moves to X only in the four cases that `wins` lists.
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
/**
 * Rule 4d: a branch wins if it is this many blocks above the highest head so far, whichever producer reports
 * it.
 */
const CLEARLY_AHEAD = 2

/**
 * Evaluates a head event and returns its effects. Returns undefined while frames between the event's head and
 * the canonical chain are missing. The event is then parked, and is evaluated again when a frame arrives.
 */
export function evaluateHeadEvent(
  state: FeedState,
  tree: BlockTree,
  id: string,
  event: StoredHeadEvent,
): FeedEffect[] | undefined {
  // Ignore a head below the start block as if it were an ancestor of H, because the feed has no frames there
  // that could tell an ancestor from another branch.
  if (event.head.number < (state.startBlockNumber ?? 0)) return [] // 2

  // Walk from X down to the canonical chain. `path.blocks` are the blocks on the way, and `path.at` is the
  // canonical block at which it ends. The path is `broken` if the tree lacks one of those blocks.
  const path = tree.pathDown(event.head)
  if (path.kind === 'broken') {
    // Wait for the missing frame if the tree would still keep it: above F, and less than `RETAINED_BLOCKS`
    // below the highest head so far.
    const mayStillArrive = path.missing.number > sideBlocksRetainedAbove(state.floor.number, state.highest)
    if (mayStillArrive) return undefined
    if (isCutOffByFloor(state, path.missing)) return conflict(state, tree, id, event)
    return alarm({ code: 'ancestorPruned', producer: id, head: event.head })
  }

  const isCanonical = path.blocks.length === 0
  if (!isCanonical && path.at.number < state.floor.number) return conflict(state, tree, id, event) // 1

  const effects: FeedEffect[] = []
  const movesHead = isCanonical ? isRewind(state, id, event) : wins(state, tree, id, event, path)
  if (movesHead) effects.push(move(state, tree, id, event, path))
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
    ({ lastHeartbeats }) =>
      lastHeartbeats.length === DOWN_AFTER_HEARTBEATS && (lastHeartbeats[0] as number) > leader.lastPosition,
  )
}

/**
 * Lists the masters whose latest heartbeat has the phase `serving`, except those that have fallen silent (see
 * `isSilent`).
 */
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

/** Checks whether a missing block cannot be in the tree because it is at or below F, and not because it is too old. */
function isCutOffByFloor(state: FeedState, missing: BlockRef): boolean {
  return missing.number <= state.floor.number && missing.number > state.highest - RETAINED_BLOCKS
}

/**
 * Raises the alarm for a head that conflicts with F, unless the event may simply be late. A master that was
 * cut off from the feed publishes its queued heads afterwards, including those that a reorg has replaced
 * since. An event counts as late if X is no higher than the highest head so far, and the event finalizes no
 * block outside the canonical chain.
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
 * Rule 2: checks whether a user has rewound the leader's node to an ancestor of H, which only dev nodes
 * allow. That block's children must still be retained, or the head could never advance from it again.
 */
function isRewind(state: FeedState, id: string, { head }: StoredHeadEvent): boolean {
  if (!state.allowRewind || id !== state.leader) return false
  return (
    head.number >= sideBlocksRetainedAbove(state.floor.number, state.highest) &&
    head.number < state.head.number
  )
}

/**
 * Rules 3 and 4: checks whether H moves to X, which is not canonical. It does if X descends from H (3), or if
 * any of these holds:
 * - 4a: the event finalizes a block that is on X's branch but not on H's.
 * - 4b: the event is from the leader.
 * - 4c: X is higher than H, and the leader is down.
 * - 4d: X is at least `CLEARLY_AHEAD` blocks above the highest head so far.
 */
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

/**
 * Rule 4a: checks that the event's finalized block is above F and not on H's chain, and that X descends from
 * it.
 */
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

/** Moves H to X, and makes the event's producer the leader. */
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

/**
 * Updates the cluster's safe and finalized heads and the floor from an event, and returns an effect if either
 * head changed. The finalized head only rises. The safe head may also fall, but not below the finalized one.
 */
function updateFinality(state: FeedState, tree: BlockTree, id: string, event: StoredHeadEvent): FeedEffect[] {
  const { safe: oldSafe, finalized: oldFinalized } = state

  // Check the old safe block first, because the result depends on the floor, which the next step may raise.
  const isOldSafeOnChain = isOnChain(state, tree, oldSafe)

  if (isOnChain(state, tree, event.finalized) && event.finalized.number > oldFinalized.number) {
    state.finalized = event.finalized
    if (state.finalized.number > state.floor.number) state.floor = state.finalized
  }

  // A safe block that the tree has merely pruned was canonical then, and no reorg reaches that deep.
  const isOldSafePruned = oldSafe.number <= state.head.number && tree.hasForgotten(oldSafe.number)
  const isOldSafeReorgedOut = !isOldSafeOnChain && !isOldSafePruned
  const reportedSafe = isOnChain(state, tree, event.safe) ? event.safe : undefined
  if (isOldSafeReorgedOut) state.safe = reportedSafe ?? state.finalized
  else if (reportedSafe && movesSafe(state, id, event.head, reportedSafe)) state.safe = reportedSafe

  // Raise the safe head to the finalized one, unless the chain has no safe blocks at all, as on Polygon.
  const hasSafeBlocks = event.safe !== undefined || oldSafe.number > 0
  if (hasSafeBlocks && state.safe.number < state.finalized.number) state.safe = state.finalized

  if (sameBlock(oldSafe, state.safe) && sameBlock(oldFinalized, state.finalized)) return []
  return [{ kind: 'finalityMoved', safe: state.safe, finalized: state.finalized }]
}

/**
 * Checks whether a block is H or one of its ancestors. A block below F is assumed to be one if the tree cannot
 * tell: the feed has no frames below its start block, and a restored tree may lack all but the last
 * `RETAINED_BLOCKS`.
 */
function isOnChain(state: FeedState, tree: BlockTree, block: BlockRef | undefined): block is BlockRef {
  if (block === undefined) return false

  const oldestInTree = Math.max(state.startBlockNumber ?? 0, state.highest - RETAINED_BLOCKS + 1)
  if (block.number < oldestInTree && block.number < state.floor.number) return true

  return tree.isCanonical(block) && block.number <= state.head.number
}

/**
 * Checks whether the canonical block `safe`, which the master `id` reports together with `head`, replaces the
 * cluster's safe block. A serving master may always raise the safe block. It may lower it only if no serving
 * master reports a higher one.
 */
function movesSafe(state: FeedState, id: string, head: BlockRef, safe: BlockRef): boolean {
  if (safe.number === state.safe.number) return false

  const serving = new Map(servingProducers(state))
  if (safe.number > state.safe.number) {
    // Accept a higher safe block from a master that is not serving only if no master is serving and its head
    // is H. The reason is that such a master's last head event is evaluated again at each of its heartbeats,
    // and may name a safe block that the other nodes have withdrawn since.
    const { phase = 'serving' } = state.producers.get(id) ?? {}
    return phase === 'serving' || (serving.size === 0 && sameBlock(head, state.head))
  }

  // Lower the safe head only if no serving master reports a higher one. Ignore a node whose head is below the cluster's
  // safe block, because that node is behind, and has not withdrawn the block.
  if (!serving.has(id) || head.number < state.safe.number) return false
  return [...serving.values()].every(({ event }) => (event?.event.safe?.number ?? 0) <= safe.number)
}

/** Returns the producers whose latest event has not been evaluated yet, in feed order. */
export function parkedEvents(state: FeedState): [string, NonNullable<ProducerState['event']>][] {
  const parked: [string, NonNullable<ProducerState['event']>][] = []
  for (const [id, { event }] of state.producers) {
    if (event && !event.judged) parked.push([id, event])
  }
  return parked.toSorted(([, a], [, b]) => a.position - b.position)
}
