/**
 * Keeps the state trie in step with applied and undone blocks. The trie is either still `building`, or
 * complete: `verified` if its root matched the head's header, and `mismatch` if not (README.md).
 *
 * A complete trie records a *change set* for each block, with the trie nodes that the block replaced, and
 * undo restores these. Only the blocks above the status's `from` have a valid one. An earlier block, from
 * before the trie was complete, is undone by writing the restored values of its keys to the trie.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { rootKey, storageOwner } from '#ethereum/chain/trie/rows.ts'
import { updateHashedState, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Row, WriteTx } from '#base/io/storage/key-value.ts'
import { afterAccount } from '#store/base-state/entries.ts'
import { markedByHead } from '#store/cleared-storage.ts'
import type { MergeContext } from '#store/diff-layers/merge.ts'
import { localValue, type StatePosition, statePosition } from '#store/flat-state.ts'
import { changedKeys, readChanges } from '#store/history/history.ts'
import { readHasPartialState, type Status } from '#store/meta.ts'
import { readHeader } from '#store/rows/chain-rows.ts'
import { cellsOf } from '#store/rows/delta-columns.ts'
import { Tag } from '#store/rows/rows.ts'
import { applyToTrie, rowsWithoutHistory, stateRootOf } from './block-trie.ts'
import { clearStorageTrie } from './bulk-trie.ts'
import { firstChangeSetRow } from './change-sets.ts'
import { changesOfRows } from './state-changes.ts'
import { followsBlocks, putTrie, readTrie, rebuildOf } from './trie-status.ts'
import { isInGap } from '#store/rows/body-rows.ts'

type LocalContext = Pick<MergeContext, 'cache' | 'hasPartialState'>

/**
 * Applies a block's delta to the trie. If the trie is verified, checks the new root against the block's header.
 *
 * @throws Fault store/state-root
 */
export function followBlock(
  tx: WriteTx,
  status: Status,
  { block: { header }, delta, level }: Frame,
  { pageCache }: Pick<MergeContext, 'pageCache'>,
): void {
  const trie = readTrie(tx, status)
  // Do nothing without a trie, or early in its build, because a later stage writes all keys that blocks change.
  if (!followsBlocks(trie)) return
  if (trie.kind === 'building') {
    updateStateTrie(rowsWithoutHistory(tx, pageCache), delta)
    return
  }

  if (trie.kind === 'verified') verifyCleared(tx, refOf(header), delta)
  const root = applyToTrie(tx, { number: header.number, delta }, pageCache)

  // Skip the comparison if the trie is known to be wrong, or if the block is in a gap, where its state is incomplete.
  if (trie.kind === 'mismatch' || level === 'healing') return
  if (equalBytes(root, header.stateRoot)) return

  const expected = toHex(header.stateRoot)
  const computed = toHex(root)
  throw new Fault(
    'store/state-root',
    `state root mismatch after block ${describeBlock(refOf(header))} (computed ${computed}, header has ${expected}): the block's delta is wrong`,
    { number: header.number, hash: header.hash, expected, computed },
  )
}

/**
 * Checks that a delta clears the storage of each account that it deletes. The root would match without that,
 * and the state tables would keep the slots.
 */
function verifyCleared(tx: WriteTx, block: BlockRef, { accounts, cleared }: Delta): void {
  if (!accounts.exists.includes(0)) return

  const listed = new Set(cellsOf(cleared, 32).map((hash) => toHex(hash)))
  for (const [i, hash] of cellsOf(accounts.hashes, 32).entries()) {
    if (accounts.exists[i] === 1 || listed.has(toHex(hash))) continue
    if (tx.get('trie', rootKey(storageOwner(hash))) !== undefined)
      throw new Fault(
        'store/state-root',
        `block ${describeBlock(block)} deletes the account with hash ${toHex(hash)} but does not clear its storage: the block's delta is wrong`,
        { ...block },
      )
  }
}

interface KeysToUndo {
  /** The keys that the block changed, each hashed and prefixed with a byte for its kind (account or slot). */
  readonly keys: readonly Uint8Array[]
  /**
   * The hashes of the accounts whose slots in the base state the block hid by clearing their storage, in
   * ascending order.
   */
  readonly hidden: readonly Uint8Array[]
}

/**
 * Returns what {@link undoByKeys} needs in order to undo the head block, or undefined if the block has a change set.
 * Call it before the block's delta is undone.
 */
export function keysToUndo(tx: WriteTx, status: Status): KeysToUndo | undefined {
  const trie = readTrie(tx, status)
  const { number } = status.heads.head
  if ('from' in trie && number > trie.from) return undefined
  if (trie.kind === 'none') return { keys: [], hidden: [] }

  const { keys, cleared } = changedKeys(readChanges(tx, number))
  return { keys: followsBlocks(trie) ? keys : [], hidden: markedByHead(tx, status, cleared) }
}

/**
 * Undoes a block that has no valid change set, and updates the trie's status. If the block had hidden slots
 * of the base state, their range must be built again. Otherwise a complete trie is valid from the new head
 * on, and a verified one is compared with that header unless the head is in a gap. The head must already be
 * the block's parent.
 */
export function undoByKeys(
  tx: WriteTx,
  status: Status,
  { keys, hidden }: KeysToUndo,
  context: LocalContext,
): void {
  const { number } = status.heads.head

  // Remove the block's change set, which it may have from before the trie was verified.
  for (let row = firstChangeSetRow(tx, number + 1); row; row = firstChangeSetRow(tx, number + 1))
    tx.remove('trieChanges', row.key)

  if (keys.length > 0) {
    const position = headPosition(tx, status, context)
    putLocalRows(
      tx,
      keys.map((key) => ({ key, value: localValue(tx, position, key) ?? new Uint8Array(0) })),
    )
  }

  const trie = readTrie(tx, status)
  const from = hidden[0]
  const last = hidden.at(-1)
  if (from && last) {
    // The block had cleared these accounts, so their slots in the base state count again. Build that range of
    // the trie again, because only the base state has their values.
    putTrie(tx, status, rebuildOf(trie, { from, to: afterAccount(last) }))
  } else if (trie.kind === 'verified' && !isInGap(tx, status, number)) {
    putTrie(tx, status, compareRoot(tx, status))
  } else if ('from' in trie) {
    putTrie(tx, status, { ...trie, from: number })
  }
}

/** Returns the parameters with which `localValue` reads the state at the head. */
export function headPosition(
  tx: WriteTx,
  status: Status,
  { cache, hasPartialState }: LocalContext,
): StatePosition {
  return statePosition(status.heads.head.number, status, {
    diffLayers: cache.at(tx, status),
    hasPartialState,
  })
}

/**
 * Writes the store's own state rows to the trie, without a change set. Each key starts with a byte for its
 * kind. An account or slot is set to the row's value, and a key of the kind `cleared` removes an account's
 * storage trie.
 */
export function putLocalRows(tx: WriteTx, rows: readonly Row[]): void {
  const leaves: Row[] = []
  for (const { key, value } of rows) {
    if (key[0] === Tag.cleared) clearStorageTrie(rowsWithoutHistory(tx), key.subarray(1))
    else leaves.push({ key: key.subarray(1), value })
  }
  updateHashedState(rowsWithoutHistory(tx), changesOfRows(leaves))
}

/** Compares the trie's root with the head's header, and returns the resulting status. */
export function compareRoot(
  tx: WriteTx,
  { heads: { head } }: Status,
): { readonly kind: 'verified' | 'mismatch'; readonly from: number } {
  const expected = readHeader(tx, head.number)?.stateRoot
  assertStored(expected !== undefined, 'the header of the head must be stored')

  // Accept the root of the empty state as a placeholder, because anvil's block 0 always has it. From block 1 on, anvil's
  // roots are correct.
  const isPlaceholder = toHex(expected) === EMPTY_TRIE_ROOT && !readHasPartialState(tx)
  return {
    kind: isPlaceholder || equalBytes(stateRootOf(tx), expected) ? 'verified' : 'mismatch',
    from: head.number,
  }
}
