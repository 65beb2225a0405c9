/**
 * Keeps the state trie in step with applied and undone blocks, whatever its status (README.md). A built trie
 * records each block's change set, and undo restores it. A block without a change set is undone by writing the
 * restored values of its keys to the trie.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { type Frame, refOf } from '#chain/block/frame.ts'
import type { StateView } from '#chain/state-view.ts'
import { updateHashedState, updateStateTrie } from '#chain/trie/state-trie.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { assert } from '#lib/assert.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { equalBytes, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Row, WriteTx } from '#io/storage/key-value.ts'
import { readEncodedValue } from '#store/base-state/local-layer.ts'
import type { MergeContext } from '#store/diff-layers/merge.ts'
import { flatState, statePosition } from '#store/flat-state.ts'
import { isStateKey, readChanges } from '#store/history/history.ts'
import { readHasPartialState, type Status } from '#store/meta.ts'
import { readHeader } from '#store/rows/chain-rows.ts'
import { applyToTrie, rowsWithoutHistory, stateRootOf } from './block-trie.ts'
import { firstChangeSetRow } from './change-sets.ts'
import { changesOfRows } from './state-changes.ts'
import { followsBlocks, putTrie, readTrie } from './trie-status.ts'

type LocalContext = Pick<MergeContext, 'cache' | 'hasPartialState'>

/**
 * Applies a block's delta to the trie. If the trie is verified, checks the new root against the block's header.
 *
 * @throws Fault store/state-root
 */
export function followBlock(
  tx: WriteTx,
  status: Status,
  { block: { header }, delta }: Frame,
  prefetch?: (delta: Delta) => void,
): void {
  const trie = readTrie(tx, status)
  if (!followsBlocks(trie)) return
  if (trie.kind === 'building') return void updateStateTrie(rowsWithoutHistory(tx), delta)
  if (trie.kind === 'verified') prefetch?.(delta)
  const root = applyToTrie(tx, header.number, delta)
  if (trie.kind === 'mismatch' || equalBytes(root, header.stateRoot)) return
  const [expected, computed] = [toHex(header.stateRoot), toHex(root)]
  throw new Fault(
    'store/state-root',
    `state root mismatch after block ${describeBlock(refOf(header))} (computed ${computed}, header has ${expected}): the block's delta is wrong`,
    { number: header.number, hash: header.hash, expected, computed },
  )
}

/**
 * Returns the tagged keys that {@link undoByKeys} needs in order to undo the head block, or undefined if the block
 * has a change set. Call it before the block's delta is undone.
 */
export function keysToUndo(tx: WriteTx, status: Status): Uint8Array[] | undefined {
  const [trie, { number }] = [readTrie(tx, status), status.heads.head]
  if ('from' in trie && number > trie.from) return undefined
  return followsBlocks(trie) ? readChanges(tx, number).filter(isStateKey) : []
}

/** Undoes a block that has no valid change set. The head must already be its parent. */
export function undoByKeys(
  tx: WriteTx,
  status: Status,
  keys: readonly Uint8Array[],
  context: LocalContext,
): void {
  const { number } = status.heads.head
  // The block may have a change set from before the trie was verified.
  for (let row = firstChangeSetRow(tx, number + 1); row; row = firstChangeSetRow(tx, number + 1))
    tx.remove('trieChanges', row.key)
  if (keys.length > 0) {
    const state = localState(tx, status, context)
    putLocalRows(
      tx,
      keys.map((key) => ({ key, value: readEncodedValue(state, key) })),
    )
  }
  const trie = readTrie(tx, status)
  if (trie.kind === 'verified') putTrie(tx, status, compareRoot(tx, status))
  else if (trie.kind === 'mismatch') putTrie(tx, status, { ...trie, from: number })
}

/** Returns the state at the head, for reading keys that have local rows. */
export function localState(tx: WriteTx, status: Status, { cache, hasPartialState }: LocalContext): StateView {
  return flatState(tx, statePosition(status.heads.head.number, status, cache.at(tx, status)), {
    hasPartialState,
  })
}

/** Writes rows with tagged plain keys to the trie, without a change set. */
export function putLocalRows(tx: WriteTx, rows: readonly Row[]): void {
  const changes = changesOfRows(rows.map(({ key, value }) => ({ key: key.subarray(1), value })))
  updateHashedState(rowsWithoutHistory(tx), changes)
}

/** Compares the trie's root with the head's header, and returns the resulting status. */
export function compareRoot(
  tx: WriteTx,
  { heads: { head } }: Status,
): { readonly kind: 'verified' | 'mismatch'; readonly from: number } {
  const expected = readHeader(tx, head.number)?.stateRoot
  assert(expected !== undefined, 'the header of the head must be stored')
  // anvil's block 0 always has the root of the empty state. Its block 1 has a correct root.
  const isPlaceholder = toHex(expected) === EMPTY_TRIE_ROOT && !readHasPartialState(tx)
  return {
    kind: isPlaceholder || equalBytes(stateRootOf(tx), expected) ? 'verified' : 'mismatch',
    from: head.number,
  }
}
