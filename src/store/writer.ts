/**
 * Implements `StoreWriter`, which modifies the store within one transaction. Applying a block writes its
 * changes as one list, a *diff layer*, which is merged into the state tables later
 * (store/diff-layers/README.md). Undoing a block also rebuilds its frame from the stored rows. After an undo,
 * reads return the same results as before the apply, except that code is never removed.
 */
import type { Part } from '#ethereum/chain/part.ts'
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { isHealFrame, needsRootCheck, refOf } from '#ethereum/chain/block/frame.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { WriteTx } from '#base/io/storage/key-value.ts'
import { markUnchecked, updateRepairMarker } from './base-state/repair-marker.ts'
import { putRootCheckMarker } from './base-state/root-check-marker.ts'
import { putVerifiedMarker } from './base-state/verified.ts'
import { putBlock, readHeader, removeBlock, sinkInto } from './rows/chain-rows.ts'
import { type OlderRows, olderRows } from './rows/older-rows.ts'
import { writePacked } from './rows/packed-rows.ts'
import { trimFrame } from './rows/trim-frame.ts'
import { applyDelta } from './diff-layers/apply-delta.ts'
import { shouldMerge, mergeStep, type MergeContext } from './diff-layers/merge.ts'
import { undoDelta } from './diff-layers/undo-delta.ts'
import { moveToRun } from './history/runs.ts'
import { POSTINGS } from './log-index/posting-runs.ts'
import type { Heads } from './identity.ts'
import { dropState, replaceWith, restartAt } from './initialise.ts'
import { indexBlock, runsToJoin, unindexBlock } from './log-index/log-postings.ts'
import { mergedTo, putForks, putMachine, type Status, trieHistoryFrom } from './meta.ts'
import { getParts, removeParts, replaceParts } from './parts.ts'
import { putAccessList, readAccessList, removeAccessList } from './history/access-lists.ts'
import { prune } from './history/pruning.ts'
import { rejoinRetained, replaceRetained } from './retained-blocks.ts'
import { putSealed } from './sealed/sealed-marker.ts'
import type { StoreWriter } from './store.ts'
import { readFrame } from './stored-block.ts'
import { keyedTo, nextWidening, widen, type Widening } from './history/segments.ts'
import { keyChangeSets, undoInTrie } from './trie/block-trie.ts'
import { followBlock, keysToUndo, undoByKeys } from './trie/follow-blocks.ts'
import { readTrie } from './trie/trie-status.ts'
import { setBaseSnapshot, sweep } from './chunks/sweep.ts'
import { type BlockPruningContext, pruneBlocks } from './history/block-pruning.ts'
import { isInGap } from './rows/body-rows.ts'

export const SIDE_KEY_BYTES_MAX = 64

export interface WriteContext extends MergeContext, BlockPruningContext {
  readonly holds: Part
  readonly blockHistory: number
}

/** Creates the writer for one transaction. It updates `status` in place, and the caller stores that afterwards. */
export function storeWriter(tx: WriteTx, status: Status, context: WriteContext): StoreWriter {
  const { compress, hasPartialState, cache, policy } = context

  // Stores a block from *backfill*, which fetches older blocks, below the oldest stored one, which is
  // `chainFrom - olderBlocks`. Returns the number of the oldest stored block afterwards.
  const prependRows = ({ block, parent, packed }: OlderRows): number => {
    assert(
      block.number === status.chainFrom - status.olderBlocks - 1,
      'backfilled blocks must be stored without gaps',
    )

    // Remove what is left of an earlier block with this number. The store may have kept that block when it
    // started over at a newer one. Or it has pruned the block, whose entries can outlast it in the log index.
    replaceRetained(tx, block.number, compress)
    unindexBlock(tx, block.number)

    writePacked(tx, packed)
    status.olderBlocks += 1
    rejoinRetained(tx, status, { number: block.number, parentHash: parent })
    return status.chainFrom - status.olderBlocks
  }

  return {
    head: () => status.heads.head,
    apply(fullFrame) {
      const frame = trimFrame(fullFrame, context.holds)
      const { header } = frame.block
      const { head } = status.heads
      assert(header.parentHash === head.hash, 'an applied block must extend the head')
      assert(header.number === head.number + 1, 'the number of an applied block must follow that of the head')
      assert(
        isHealFrame(frame.level) || !isInGap(tx, status, head.number),
        'a gap must be healed before a block is applied',
      )

      // A `healing` frame's block lies in a gap. `healingTo` is an upper bound on such blocks.
      if (frame.level === 'healing') status.healingTo = header.number
      applyDelta(tx, status, { ...frame, head: refOf(header) }, context)
      followBlock(tx, status, frame, context)
      putBlock(sinkInto(tx), frame, compress)
      if (frame.accessList !== undefined) putAccessList(tx, header, frame.accessList, compress)

      if (needsRootCheck(frame) && context.holds !== 'index' && readTrie(tx, status).kind !== 'verified')
        markUnchecked(tx, { from: header.number, to: header.number })
    },
    undo() {
      const { head } = status.heads
      if (head.number <= status.historyFrom) throw tooDeep(head, status.historyFrom)

      if (head.number === status.sealed?.to) status.sealed = undefined
      if (head.number === status.indexed) {
        unindexBlock(tx, head.number)
        status.indexed -= 1
      }

      // Rebuild the frame while undoing its state changes, and then remove the block's rows.
      const trieKeys = keysToUndo(tx, status)
      const frame = readFrame(tx, head.number, compress, () => undoDelta(tx, status, context))
      removeBlock(tx, frame.block.header, frame.receipts)
      const accessList = readAccessList(tx, head, compress)
      removeAccessList(tx, head)

      const parent = readHeader(tx, head.number - 1)
      assertStored(parent?.hash === frame.block.header.parentHash, 'the parent of the head must be stored')
      status.heads = { ...status.heads, head: refOf(parent) }

      // State from before block `repairedAt` is not read, because it may be wrong. Keep that bound at or
      // below the head, so that the head stays readable.
      status.repairedAt = Math.min(status.repairedAt, parent.number)

      // Revert the trie from the trie nodes that the block saved or, if it saved none, from the restored
      // values of its keys.
      if (trieKeys === undefined) undoInTrie(tx, head.number)
      else undoByKeys(tx, status, trieKeys, context)
      return accessList === undefined ? frame : { ...frame, accessList }
    },
    prepend: (older) => prependRows(olderRows(older, compress)),
    prependRows,
    setForks: (forks) => putForks(tx, forks),
    setBaseSnapshot: (snapshot) => setBaseSnapshot(tx, snapshot),
    sweep: (chunks, shouldContinue) => sweep(tx, { status, cache }, { chunks, shouldContinue }),
    repair: (change) => updateRepairMarker(tx, status, change),
    setRootCheck: (marker) => putRootCheckMarker(tx, marker),
    setVerified: (marker) => putVerifiedMarker(tx, marker),
    setFinality(finality: Omit<Heads, 'head'>) {
      status.heads = { ...finality, head: status.heads.head }
    },
    position: () => status.position,
    setMachine(position, state) {
      status.position = position
      putMachine(tx, state)
    },
    restartAt(start) {
      assert(hasPartialState, 'only a partial-state store can be restarted at a newer block')
      restartAt(tx, status, { start, blockHistory: context.blockHistory })
    },
    dropState() {
      assert(hasPartialState, 'only a partial-state store can do without its state')
      dropState(tx, status)
    },
    replaceWith: (point) => replaceWith(tx, status, point),
    setCatchingUpTo(number) {
      status.catchingUpTo = number
    },
    putSide: (key, bytes) => replaceParts(tx, 'side', sidePrefix(key), bytes),
    removeSide: (key) => removeParts(tx, 'side', sidePrefix(key)),
    side: (key) => getParts(tx, 'side', sidePrefix(key)),
    indexed: () => status.indexed,
    index(rowsMax) {
      let rows = 0
      while (status.indexed < status.heads.head.number && rows < rowsMax) {
        status.indexed += 1
        rows += 1 + indexBlock(tx, status.indexed)
      }
      return status.indexed === status.heads.head.number
    },
    pruneHistory(number, rowsMax) {
      assert(number <= status.heads.head.number, 'the state at the head must not be pruned')
      const { historyFrom, windowFrom, sealed } = status
      status.historyFrom = Math.max(historyFrom, number)
      status.windowFrom = windowFrom === undefined ? undefined : Math.max(windowFrom, number)
      status.sealed = sealed && { ...sealed, from: Math.max(sealed.from, number) }
      return prune(tx, status, rowsMax)
    },
    pruneSealedRows(number, rowsMax) {
      assert(number <= (status.sealed?.to ?? 0), 'only sealed history may leave the store within its window')
      status.windowFrom = trieHistoryFrom(status)
      status.historyFrom = Math.max(status.historyFrom, number)
      prune(tx, status, rowsMax)
    },
    setSealed: (update) => putSealed(tx, status, update),
    pruneBlocks: (number, rowsMax) => pruneBlocks(tx, status, { number, rowsMax }, context),
    joinPostings(postingsMax) {
      const runs = runsToJoin(tx, status)
      if (runs !== undefined) moveToRun(tx, POSTINGS, runs, postingsMax)
    },
    merge() {
      if (shouldMerge(status, policy)) mergeStep(tx, status, context, policy.stepChanges)
    },
    shouldWiden: () => wideningOf(status).moving > 0,
    widenHistory(rowsMax) {
      const widening = wideningOf(status)

      // Trie history is written block by block. Before it can be compacted with the state history, it must be
      // converted to one row for each changed trie node. `keyed` is the block below which that is done, and
      // `keyedTo` the block that the conversion must reach. After that, move rows into wider segments, until
      // `moving` is 0.
      if (widening.keyed < keyedTo(widening))
        status.widening = { ...widening, keyed: keyChangeSets(tx, widening, rowsMax) }
      else if (widening.moving > 0) status.widening = widen(tx, widening, rowsMax)
      else status.widening = widening

      return wideningOf(status).moving === 0
    },
  }
}

/**
 * Encodes a key of the table `side`, which holds blocks that are off the canonical chain, after a length
 * byte. A long value takes several rows with numbers after this prefix, and the length keeps those from
 * colliding with another key's rows.
 */
export function sidePrefix(key: Uint8Array): Uint8Array {
  assert(key.length > 0 && key.length <= SIDE_KEY_BYTES_MAX, 'a side-chain key must have 1 to 64 bytes')
  return concatBytes(Uint8Array.of(key.length), key)
}

/**
 * Returns the step of *widening* that is in progress, or the next one that is due. Widening compacts old
 * history into segments that cover more blocks.
 */
export function wideningOf(status: Status): Widening {
  const { widening, heads } = status
  const historyFrom = status.tracksTrie ? trieHistoryFrom(status) : status.historyFrom
  return nextWidening(widening, { finalized: heads.finalized.number, historyFrom, merged: mergedTo(status) })
}

function tooDeep(head: BlockRef, historyFrom: number): Fault {
  return new Fault(
    'replica/reorg-too-deep',
    `cannot undo block ${describeBlock(head)}: state history is kept only above block ${historyFrom}. Remove the store to resync, or keep more state history`,
    { number: head.number, hash: head.hash, historyFrom },
  )
}
