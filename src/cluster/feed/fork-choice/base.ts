/**
 * The base block of a feed, which is the parent of its first frame. The base is set when the feed is created.
 * An attached feed is rebased onto a newer block after a gap that no node can fill. Positions and
 * producers carry over, and the head, safe and finalized blocks never move back.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { FeedEffect } from './effects.ts'
import type { FeedRecord, Generation, StartBlock, Rebase } from '#cluster/feed/records/records.ts'
import type { FeedState } from './machine-state.ts'
import { othersServe } from './ranking.ts'
import { BlockTree } from './tree.ts'

export interface MachineState {
  readonly state: FeedState
  readonly tree: BlockTree
}

export function initialState(
  { cluster, schema }: FeedRecord,
  { base, genesisHash, startBlock, settings }: Generation,
): MachineState {
  // Block 0 represents "no safe or finalized block yet", because no node reports it as either.
  const none = { number: 0, hash: genesisHash }
  const state: FeedState = {
    cluster,
    startBlockNumber: startBlock === undefined ? null : base.number,
    allowRewind: settings.allowRewind === true,
    schema,
    head: base,
    ...finalityAt(base, startBlock, { safe: none, finalized: none }),
    floor: base,
    leader: undefined,
    highest: base.number,
    producers: new Map(),
    firstFrames: [],
  }
  return { state, tree: new BlockTree([base], []) }
}

/**
 * Checks whether `producer` may skip blocks with a rebase. It may only if no peers are serving, because a
 * master that is merely behind its peers must use their frames.
 */
export function mayRebase(state: FeedState, producer: string): boolean {
  return state.startBlockNumber !== null && !othersServe(state, producer)
}

/**
 * Applies a rebase record. Several masters may write one for the same gap. The first one moves the head, so
 * the rest are ignored.
 */
export function applyRebase({ state, tree }: MachineState, producer: string, rebase: Rebase): FeedEffect[] {
  const { after, base, startBlock } = rebase
  if (!mayRebase(state, producer) || !sameBlock(after, state.head) || base.number <= state.highest) return []
  Object.assign(state, finalityAt(base, startBlock, state))
  state.head = base
  state.floor = base
  state.startBlockNumber = base.number
  state.highest = base.number
  state.leader = undefined
  state.firstFrames = []
  delete state.healingTo
  for (const each of state.producers.values())
    Object.assign(each, { event: undefined, unfinished: undefined })
  tree.restart(base)
  return [{ kind: 'rebased', rebase }]
}

type Finality = Pick<FeedState, 'safe' | 'finalized'>

/** Returns the node's safe and finalized heads, or the previous ones if those are higher. */
function finalityAt(base: BlockRef, startBlock: StartBlock | undefined, before: Finality): Finality {
  // The node may have advanced while its master read the safe and finalized heads. The base is then below
  // them, so it is safe or finalized too.
  const upToBase = (block: BlockRef): BlockRef => (block.number < base.number ? block : base)
  const finalized = higher(before.finalized, upToBase(startBlock?.finalized ?? before.finalized))
  const safe = higher(before.safe, upToBase(startBlock?.safe ?? before.safe))
  const hasSafe = startBlock?.safe !== undefined || safe.number > 0
  return { safe: hasSafe ? higher(finalized, safe) : safe, finalized }
}

/** Returns the higher block, or `a` if the numbers are equal. */
function higher(a: BlockRef, b: BlockRef): BlockRef {
  return b.number > a.number ? b : a
}
