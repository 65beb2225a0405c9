/**
 * Serves non-canonical blocks by hash. After a reorg, the store keeps the frames of the removed blocks. A
 * call for such a block runs in a *view* of its branch, which reads like a store whose chain is the canonical
 * one up to the fork point, followed by the branch's blocks. The view of a long branch has only its last
 * blocks and no state, so its cost is bounded at any depth.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { branchView } from '#store/branch-view.ts'
import { removedFrame } from '#store/progress/removed-blocks.ts'
import type { StoreView } from '#store/store-view.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { ResultCache } from './result-cache.ts'

const BLOCKS_MAX = replicaRpcLimits.sideChainBlocksMax.value
/** The longest branch that an RPC thread decodes and applies itself. Nearly all reorgs are this short. */
export const INLINE_BLOCKS_MAX = 2
/** The longest branch on which a gateway's head is still served after a reorg. */
const REMOVED_BLOCKS_MAX = 8

export interface Branch {
  readonly storeView: StoreView
  readonly head: BlockRef
}

/**
 * Builds a view of the side chain that ends in the given block.
 *
 * @returns undefined if the branch is not stored, or is not served yet. A block above the served head is
 *   served only if a reorg to a shorter chain has removed it.
 */
export function branchTo(
  hash: BlockHash,
  served: BlockRef,
  reads: ReadContext,
  blocksMax: number = BLOCKS_MAX,
): Branch | undefined {
  const frames = framesTo(hash, served.number, reads, blocksMax)
  const last = frames?.at(-1)
  if (frames === undefined || last === undefined) return undefined

  const base = startingAt((frames[0] as Frame).block.header, reads.storeView)
  return { storeView: branchView(base, frames, reads.pace), head: refOf(last.block.header) }
}

/**
 * Builds a view of a single block of a side chain, for code that walks the branch block by block. Returns
 * undefined if the block is not stored, or is not served yet.
 */
export function sideBlock(block: BlockRef, served: BlockRef, reads: ReadContext): StoreView | undefined {
  const branch = branchTo(block.hash, served, reads, 1)
  return branch?.head.number === block.number ? branch.storeView : undefined
}

/**
 * Returns the view on which to build a branch that starts with this block. If the block's parent is not
 * canonical, the view hides the canonical chain as if it were pruned.
 */
function startingAt({ number, parentHash }: Header, storeView: StoreView): StoreView {
  if (storeView.numberOf(parentHash) === number - 1) return storeView

  const nothing = () => undefined
  return {
    ...storeView,
    // The oldest block that is stored, and the oldest whose state can be read.
    chainFrom: number,
    historyFrom: number,
    hashAt: (at) => (at === number - 1 ? parentHash : undefined),
    header: nothing,
    valueAt: nothing,
    trieRows: nothing,
    isInGap: () => false,
  }
}

/**
 * Builds a view of the chain as it was before a reorg removed `head`. A gateway group keeps serving that head
 * until all of its gateways have moved to the next one, which takes a whole read lease if one of them has
 * just failed.
 *
 * @returns undefined if no reorg has removed the head, its branch is long, or the state below it is pruned
 */
export function chainBeforeReorg(
  head: BlockRef,
  storeView: StoreView,
  cache: ResultCache,
): StoreView | undefined {
  const last = lastViews.get(storeView)
  if (last?.heads.head.hash === head.hash) return last

  // Find the removed branch, and check that the store has the state at its fork point.
  if (storeView.catchingUpTo !== undefined || !wasRemoved(storeView, head.hash)) return undefined

  const frames = framesTo(head.hash, head.number, { storeView, cache, pace: unpaced }, REMOVED_BLOCKS_MAX)
  if (frames === undefined) return undefined

  const fork = { number: head.number - frames.length, hash: (frames[0] as Frame).block.header.parentHash }
  if (fork.number < storeView.historyFrom || storeView.numberOf(fork.hash) !== fork.number) return undefined

  // Build the view. `heads.verified`, the block up to which the canonical chain is proven, must not lie above
  // the fork point, because it would then name a block of the other branch.
  const branch = branchView(storeView, frames)
  const { heads } = branch
  const states = new Map<number, StateView>()
  const view: StoreView = {
    ...branch,
    heads: heads.verified.number > fork.number ? { ...heads, verified: fork } : heads,
    stateAt(number) {
      const state = states.get(number) ?? branch.stateAt(number)
      if (number > fork.number) states.set(number, state)
      return state
    },
    trieRows(number = head.number, pace) {
      // Announce long work, so that an RPC thread offloads the call instead of applying many blocks to the trie.
      if (number - fork.number > INLINE_BLOCKS_MAX) pace?.('long')
      return branch.trieRows(number, pace)
    },
  }

  lastViews.set(storeView, view)
  return view
}

/**
 * The last result of `chainBeforeReorg` for each store view. All requests of a gateway ask for the same head,
 * so requests that share a store view can also share its branch and the branch's states.
 */
const lastViews = new WeakMap<StoreView, StoreView>()

interface ReadContext {
  readonly storeView: StoreView
  readonly cache: ResultCache
  readonly pace: Pace
  readonly offloadNow?: (() => never) | undefined
}

/** Size of a frame in memory, as a multiple of its packed size. */
const UNPACKED_FACTOR = 4

/**
 * Loads the frames of the branch that ends in `hash`, oldest first. It goes back to the block whose parent is
 * canonical, but loads at most `blocksMax`. Returns undefined if the branch is not stored, or is not served
 * yet.
 */
function framesTo(
  hash: BlockHash,
  headNumber: number,
  { storeView, cache, pace, offloadNow }: ReadContext,
  blocksMax: number,
): readonly Frame[] | undefined {
  const frames: Frame[] = []
  for (let at = hash; frames.length < blocksMax;) {
    pace()

    // Read the frame from the stored side chains, or else from the copies of removed blocks, which are kept longer.
    const bytes = storeView.side(fromHex(at)) ?? removedFrame(storeView, at)
    if (bytes === undefined) {
      // Accept a removed branch whose older blocks are missing, because a replica drops those when it resets
      // its store to start over.
      const isPartlyStored = frames.length > 0 && wasRemoved(storeView, hash)
      return isPartlyStored ? frames.reverse() : undefined
    }

    // Move the call to a compute thread if the branch is too long to decode on an RPC thread.
    if (frames.length === INLINE_BLOCKS_MAX) offloadNow?.()
    const cached = cache.get(`frame ${at}`, () => ({
      frame: decodeFrame(bytes, storeView.compress, 'covered'),
      heldBytes: UNPACKED_FACTOR * bytes.length,
    }))
    const frame = cached?.frame as Frame

    const { number, parentHash } = frame.block.header
    if (number > headNumber && !wasRemoved(storeView, at)) return undefined
    frames.push(frame)

    // Stop at the block whose parent is canonical. If even that block is above the served head, the branch
    // forks off a part of the chain that is not served yet.
    if (storeView.numberOf(parentHash) === number - 1)
      return number > headNumber ? undefined : frames.reverse()
    at = parentHash
  }
  return frames.reverse()
}

/** Returns true if a reorg has removed this block from the canonical chain, and its frame is still stored. */
function wasRemoved(storeView: StoreView, hash: BlockHash): boolean {
  return storeView.numberOf(hash) === undefined && removedFrame(storeView, hash) !== undefined
}
