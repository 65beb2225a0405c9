/**
 * The base block of a feed, which is the parent of its first frame. The feed's first record, the generation
 * record, sets the base.
 *
 * After a gap that no node can fill, a master appends a rebase record, which moves the base of an attached
 * feed to a newer block. Feed positions and the list of producers (the masters that write records) carry
 * over, and the head, safe and finalized blocks never move back.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { FeedEffect } from './effects.ts'
import type { FeedRecord, Generation, StartBlock, Rebase } from '#cluster/feed/records/records.ts'
import type { FeedState } from './machine-state.ts'
import { othersServe } from './ranking.ts'
import { BlockTree } from './tree.ts'

/** All that the fork choice machine knows once it has read the generation record. */
export interface MachineState {
  readonly state: FeedState
  readonly tree: BlockTree
}

/** Returns the state at the beginning of a feed, from its generation record. */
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
 * Checks whether the master `producer` may skip blocks with a rebase. The feed must be attached, and no other
 * live master may report the phase `serving`. If one does, `producer` is merely behind, and must use that
 * master's frames.
 */
export function mayRebase(state: FeedState, producer: string): boolean {
  return state.startBlockNumber !== null && !othersServe(state, producer)
}

/**
 * Applies a rebase record if its producer may rebase, the record names the current head as the block before
 * the gap, and the new base is higher than any head so far. Otherwise it returns no effects.
 *
 * Several masters may write a record for the same gap. The first moves the head, so the later ones no longer
 * name the current head and are ignored.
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

  // Discard what is known about the frames and the masters' reported heads from before the gap.
  state.firstFrames = []
  delete state.healingTo
  for (const each of state.producers.values())
    Object.assign(each, { event: undefined, unfinished: undefined })
  tree.restart(base)

  return [{ kind: 'rebased', rebase }]
}

type Finality = Pick<FeedState, 'safe' | 'finalized'>

/**
 * Returns the safe and finalized heads at a new base. They are those of the node, capped at the base, unless
 * the previous ones are higher.
 */
function finalityAt(base: BlockRef, startBlock: StartBlock | undefined, before: Finality): Finality {
  // Cap the heads at the base, because the node may have advanced while its master read them. A base below a
  // safe or finalized block is itself safe or finalized.
  const upToBase = (block: BlockRef): BlockRef => (block.number < base.number ? block : base)
  const finalized = higher(before.finalized, upToBase(startBlock?.finalized ?? before.finalized))
  const safe = higher(before.safe, upToBase(startBlock?.safe ?? before.safe))

  // Raise the safe head to the finalized one, unless the chain has no safe blocks at all, as on Polygon.
  const hasSafe = startBlock?.safe !== undefined || safe.number > 0
  return { safe: hasSafe ? higher(finalized, safe) : safe, finalized }
}

/** Returns the higher block, or `a` if the numbers are equal. */
function higher(a: BlockRef, b: BlockRef): BlockRef {
  return b.number > a.number ? b : a
}
