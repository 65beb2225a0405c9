/**
 * Bulk apply: writes many finalized blocks at once to a store that is far behind. Only the last value of each
 * key is written, in key order and without history.
 *
 * A run takes many transactions:
 * 1. The blocks' own rows are written. Readers ignore them while they are above the head.
 * 2. A marker (`catchingUpTo`) records the last block of the run, and that the state is between two blocks.
 * 3. The state rows are written.
 * 4. The last transaction moves the head and removes the marker.
 *
 * Every step is idempotent. A store that still has the marker after a crash becomes consistent when the same
 * blocks, or these and later ones, are applied again. The same holds for its state trie
 * (trie/bulk-trie.ts).
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { needsRootCheck } from '#ethereum/chain/block/frame.ts'
import { markUnchecked, type RepairMarker } from '#store/base-state/repair-marker.ts'
import { updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { equalBytes, fromHex, release, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import { type KeyValue, reading, type Row, type WriteTx } from '#base/io/storage/key-value.ts'
import { readBlockHash, readHeader, removeBlock } from '#store/rows/chain-rows.ts'
import { readStoredReceipts } from '#store/stored-block.ts'
import { ACCOUNT_KEY, SLOT_KEY } from '#store/rows/block-rows.ts'
import { CHANGES_MAX, type LatestValue, LatestValues } from './latest-values.ts'
import { markCleared } from '#store/cleared-storage.ts'
import { PreimageWriter, prunePreimages, splitPreimage, VISITS_PER_DELETION } from '#store/preimages.ts'
import { putStatus, readStatus } from '#store/meta.ts'
import { writePacked } from '#store/rows/packed-rows.ts'
import { prune } from '#store/history/pruning.ts'
import { NOT_WIDENED } from '#store/history/segments.ts'
import type { BulkApply, StoreWriter } from '#store/store.ts'
import { rowsWithoutHistory, stateRootOf } from '#store/trie/block-trie.ts'
import {
  BATCH_LEAVES_MAX,
  clearStorageTrie,
  stageBatches,
  type StagedBatches,
} from '#store/trie/bulk-trie.ts'
import { writeRows } from '#store/trie/row-buffer.ts'
import { changesOfRows } from '#store/trie/state-changes.ts'
import { followsBlocks, readTrie, type StoredTrie } from '#store/trie/trie-status.ts'
import { flushDiffLayers } from '#store/diff-layers/merge.ts'
import { storeWriter, type WriteContext } from '#store/writer.ts'

/** Maximum rows per transaction, because LMDB's list of dirty pages is bounded. */
const ROWS_MAX = 30_000
/**
 * The capacity, in changes, that is kept free for the next delta. A single delta has fewer changes than this.
 */
const DELTA_HEADROOM = CHANGES_MAX / 4

/** Maximum changes for which the new trie rows are staged in memory. Each change needs about a kilobyte. */
const STAGED_CHANGES_MAX = 50_000

export interface BulkDeps extends WriteContext {
  readonly kv: KeyValue
}

export interface BulkOptions {
  /** The block on top of which the run starts. */
  readonly head: BlockRef
  /** True if an earlier run was interrupted and left the marker, so that the state is between two blocks. */
  readonly isHalfWay: boolean
  /** Approximate limit of the changes held in memory. */
  readonly bytesMax: number
}

/** One bulk run: collects blocks and the latest value of each key in memory, and writes them in `finish`. */
export class BulkRun implements BulkApply {
  readonly #kv: KeyValue
  readonly #context: WriteContext
  readonly #options: BulkOptions

  readonly #accounts = new LatestValues(ACCOUNT_KEY)
  readonly #slots = new LatestValues(SLOT_KEY)
  /**
   * Maps the hash of each account whose storage was wiped to the number of slot changes that preceded the
   * wipe.
   */
  readonly #cleared = new Map<string, number>()

  /** The rows of the blocks that are not written yet, encoded as one array for each block. */
  #pending: Uint8Array[] = []
  #pendingRows = 0
  #deletedSlots = 0

  /** The last added block that lies in a gap, or 0 if there is none. */
  #healingTo = 0
  /** The first and the last added block whose state root no master has checked. */
  #unchecked: RepairMarker['unchecked']
  #last: BlockRef
  /** The state root of the last block. It is undefined if that block is in a gap, where no root is known. */
  #lastRoot: Uint8Array | undefined
  /**
   * True if the root can be checked only after the state has been written, because some of it already is, or
   * because the new trie rows would not fit in memory.
   */
  #checksLate: boolean
  /** The values and trie rows that `verifyRoot` has computed in memory, and that `finish` will write. */
  #proven: { readonly latest: StateValues; readonly trie: StagedBatches } | undefined

  constructor({ kv, ...context }: BulkDeps, options: BulkOptions) {
    this.#kv = kv
    this.#context = context
    this.#options = options
    this.#last = options.head
    this.#checksLate = options.isHalfWay
  }

  last(): BlockRef {
    return this.#last
  }

  add({
    block,
    parent,
    stateRoot,
    level,
    source,
    chain,
    chainCount,
    ...values
  }: Parameters<BulkApply['add']>[0]): void {
    assert(parent === this.#last.hash, 'each added block must extend the previous one')
    assert(this.#proven === undefined, 'no block may be added after the state root was verified')

    // Before the first block, merge the diff layers (the recent blocks' changes that the state tables do not
    // have yet), because the run writes to those tables directly.
    if (this.#last === this.#options.head) flushDiffLayers(this.#kv, this.#context)

    // Write the collected changes now if this block's delta might not fit beside them.
    if (this.#changeCount() > CHANGES_MAX - DELTA_HEADROOM) {
      this.#writeState(this.#takeValues())
      this.#checksLate = true
    }

    for (let at = 0; at < values.cleared.length; at += 32)
      this.#cleared.set(toHex(values.cleared, at, at + 32), this.#slots.count())
    this.#accounts.add(values.accounts)
    this.#slots.add(values.slots)
    for (const rows of [values.accounts, values.slots]) release(rows)

    this.#last = block
    if (level === 'healing') this.#healingTo = block.number
    if (needsRootCheck({ level, source }))
      this.#unchecked = { from: this.#unchecked?.from ?? block.number, to: block.number }
    this.#lastRoot = level === 'healing' ? undefined : stateRoot

    this.#pending.push(chain)
    this.#pendingRows += chainCount
    if (this.#pendingRows >= ROWS_MAX) this.#writeBlocks()
  }

  isFull(): boolean {
    const changeCount = this.#changeCount()
    // With a verified trie, end the run early enough for `verifyRoot` to hold the new trie rows in memory.
    const changesMax = this.#trie().kind === 'verified' ? STAGED_CHANGES_MAX : CHANGES_MAX / 2
    return changeCount > changesMax || this.#accounts.bytes() + this.#slots.bytes() > this.#options.bytesMax
  }

  /**
   * Computes the new state root in memory, and returns false if it is wrong or a deleted account still has
   * storage (an *orphan*). Returns true without a check if there is no verified trie, if the check is left to
   * `finish`, or if it has already been made.
   */
  verifyRoot(): boolean {
    if (this.#trie().kind !== 'verified' || this.#checksLate || this.#proven !== undefined) return true

    // If the trie rows would not fit in memory, leave the check to `finish`.
    if (this.#changeCount() > STAGED_CHANGES_MAX + DELTA_HEADROOM) this.#checksLate = true
    if (this.#checksLate) return true

    const latest = {
      accounts: [...this.#accounts.take()],
      slots: [...this.#slots.take()].filter((value) => !this.#isWiped(value)),
      cleared: [...this.#cleared.keys()].map(fromHex),
    }
    const trie = stageBatches(this.#kv, { ...latest, slots: latest.slots.map(withoutPreimage) })
    this.#proven = { latest, trie }

    const isRootValid = this.#lastRoot === undefined || equalBytes(trie.root, this.#lastRoot)
    return isRootValid && !trie.hasOrphan
  }

  finish(change: (writer: StoreWriter) => void): number {
    assert(this.verifyRoot(), 'a state with the wrong root must not be written')

    this.#writeBlocks()
    this.#writeState(this.#proven?.latest ?? this.#takeValues())
    this.#writeTrie()

    const last = this.#last
    // Prune only one batch of history, and leave the rest to compaction. Pruning a long history here would
    // keep the store from being served for minutes.
    this.#kv.write((tx) =>
      prune(tx, { ...readStatus(tx), historyFrom: last.number, windowFrom: undefined }, ROWS_MAX),
    )
    if (!this.#context.hasPartialState) this.#prunePreimages()

    return this.#kv.write((tx) => moveHead(tx, last, this.#context, change))
  }

  #changeCount(): number {
    return Math.max(this.#accounts.count(), this.#slots.count())
  }

  #takeValues(): StateValues {
    return { accounts: this.#accounts.take(), slots: this.#slots.take() }
  }

  /** Reports whether a later block of the run has wiped the storage to which this slot change belongs. */
  #isWiped({ key, index }: LatestValue): boolean {
    return this.#cleared.size > 0 && index < (this.#cleared.get(toHex(key, 0, 32)) ?? 0)
  }

  #writeBlocks(): void {
    this.#kv.write((tx) => {
      for (const rows of this.#pending) writePacked(tx, rows)
    })

    for (const rows of this.#pending) release(rows)
    this.#pending = []
    this.#pendingRows = 0
  }

  /** Records that the state is between two blocks (step 2 above), and marks the accounts with cleared storage. */
  #writeMarker(): void {
    this.#kv.write((tx) => {
      const status = readStatus(tx)
      status.catchingUpTo = Math.max(this.#last.number, status.catchingUpTo ?? 0)
      status.healingTo = Math.max(status.healingTo, this.#healingTo)
      status.sequence += 1

      if (this.#unchecked && this.#context.holds !== 'index' && readTrie(tx, status).kind !== 'verified')
        markUnchecked(tx, this.#unchecked)

      // A store that started without a state cannot delete the slots in its base state, so it hides them with
      // a marker for each wiped account. Date all markers to the run's last block. The exact block does not
      // matter, because no earlier state is read.
      if (this.#context.hasPartialState)
        for (const account of this.#cleared.keys())
          markCleared(tx, status, fromHex(account), this.#last.number)

      putStatus(tx, status)
    })
  }

  /**
   * Writes the run's marker and the values, and resets the collected changes. It updates the trie as well,
   * unless `verifyRoot` has already computed the trie's new rows.
   */
  #writeState({ accounts, slots }: StateValues): void {
    const updatesTrie = this.#proven === undefined && followsBlocks(this.#trie())
    const target = { kv: this.#kv, hasPartialState: this.#context.hasPartialState, updatesTrie }
    this.#writeMarker()

    for (const account of [...this.#cleared.keys()].map(fromHex)) {
      this.#deletedSlots += clearStorage(this.#kv, account)
      if (updatesTrie) this.#kv.write((tx) => clearStorageTrie(rowsWithoutHistory(tx), account))
    }

    writeValues(target, 'accounts', accounts)
    this.#deletedSlots += writeValues(target, 'storage', slots, (value) => this.#isWiped(value))
    this.#accounts.clear()
    this.#slots.clear()
    this.#cleared.clear()
  }

  /**
   * Writes the trie rows that `verifyRoot` has computed, if any, and checks the root if the trie is verified.
   */
  #writeTrie(): void {
    for (const batch of this.#proven?.trie.batches ?? []) this.#kv.write((tx) => writeRows(tx, batch))
    if (this.#trie().kind === 'verified' && this.#lastRoot !== undefined)
      verifyStateRoot(reading(this.#kv, stateRootOf), this.#last, this.#lastRoot)
  }

  /**
   * Prunes unused *preimages*, the unhashed slot keys that are stored for hashed ones. The effort is in
   * proportion to the slots that the run has deleted.
   */
  #prunePreimages(): void {
    const noHistory = { number: this.#last.number, head: this.#last.number, widening: NOT_WIDENED }
    for (let left = VISITS_PER_DELETION * this.#deletedSlots; left > 0; left -= ROWS_MAX)
      this.#kv.write((tx) => prunePreimages(tx, noHistory, Math.min(left, ROWS_MAX)))
  }

  /** Reads the trie's status. It is `verified` once the trie is built and has matched a block's state root. */
  #trie(): StoredTrie {
    return reading(this.#kv, (tx) => readTrie(tx, readStatus(tx)))
  }
}

type StateValues = Record<'accounts' | 'slots', Iterable<LatestValue>>

/**
 * Removes the blocks that an unfinished run left above the head, newest first so that an interruption leaves
 * no hole. Does nothing if the run has left its marker, because only another run can continue from that
 * state.
 */
export function dropAboveHead(kv: KeyValue, compress: Compressor): void {
  const { heads, catchingUpTo } = reading(kv, readStatus)
  if (catchingUpTo !== undefined) return

  let last = heads.head.number
  while (reading(kv, (tx) => readBlockHash(tx, last + 1)) !== undefined) last++

  for (; last > heads.head.number; last--)
    kv.write((tx) => {
      const header = readHeader(tx, last)
      const receipts = readStoredReceipts(tx, last, { compress })
      assertStored(
        header !== undefined && receipts !== undefined,
        'the header and receipts of a block must be stored together',
      )
      removeBlock(tx, header, receipts)
    })
}

/**
 * Moves the head to the run's last block, removes the marker and applies `change`. Returns the commit's sequence
 * number.
 */
function moveHead(
  tx: WriteTx,
  last: BlockRef,
  context: WriteContext,
  change: (writer: StoreWriter) => void,
): number {
  const status = readStatus(tx)
  assert(
    (status.catchingUpTo ?? 0) <= last.number,
    'a bulk run must reach the last block of the interrupted run',
  )

  status.sequence += 1
  status.heads = { ...status.heads, head: last }
  status.historyFrom = last.number
  status.windowFrom = undefined
  status.catchingUpTo = undefined

  change(storeWriter(tx, status, context))
  putStatus(tx, status)
  return status.sequence
}

/** Strips the unhashed slot key that a slot's row may carry beside its value. */
function withoutPreimage({ key, value }: Row): Row {
  return { key, value: splitPreimage(value).value }
}

/** The store that `writeValues` writes to, and whether it must update the trie too. */
type WriteTarget = Pick<BulkDeps, 'kv' | 'hasPartialState'> & { readonly updatesTrie: boolean }

/** Writes the latest values, one batch in each transaction, and returns the number of rows that it deleted. */
function writeValues(
  { kv, hasPartialState, updatesTrie }: WriteTarget,
  table: 'accounts' | 'storage',
  latest: Iterable<LatestValue>,
  isWiped: (value: LatestValue) => boolean = () => false,
): number {
  const values = latest[Symbol.iterator]()
  const batchSize = updatesTrie ? BATCH_LEAVES_MAX : ROWS_MAX
  let deleted = 0

  const writeBatch = (tx: WriteTx, batch: readonly LatestValue[]): void => {
    const leaves: Row[] = []
    const slots = table === 'storage' && !hasPartialState ? new PreimageWriter(tx) : undefined
    kv.pageCache?.prefetch(batch, ({ key }) => tx.get(table, key))

    for (const value of batch) {
      const { key } = value
      const { value: row, preimage } =
        table === 'storage' ? splitPreimage(value.value) : { value: value.value }

      // A store that started without a state keeps an empty row for a deleted key, to hide the key's value in
      // the base state.
      const removesRow = (row.length === 0 && !hasPartialState) || isWiped(value)
      if (removesRow) {
        if (tx.remove(table, key)) deleted++
      } else if (slots) {
        slots.putSlot(key, row, preimage)
      } else {
        tx.put(table, key, row)
      }

      if (updatesTrie && !isWiped(value)) leaves.push({ key, value: row })
    }

    if (updatesTrie) updateHashedState(rowsWithoutHistory(tx, kv.pageCache), changesOfRows(leaves))
  }

  for (let hasMore = true; hasMore;) {
    const batch = takeBatch(values, batchSize)
    kv.write((tx) => writeBatch(tx, batch))
    hasMore = batch.length === batchSize
  }
  return deleted
}

/** Takes the next `size` values from an iterator, or fewer if it ends first. */
function takeBatch(values: Iterator<LatestValue>, size: number): LatestValue[] {
  const batch: LatestValue[] = []
  while (batch.length < size) {
    const { done, value } = values.next()
    if (done === true) break
    batch.push(value)
  }
  return batch
}

/**
 * Checks the root of the updated trie against the last block's header.
 *
 * @throws Fault store/state-root
 */
function verifyStateRoot(root: Uint8Array, last: BlockRef, expected: Uint8Array): void {
  if (equalBytes(root, expected)) return

  const roots = { expected: toHex(expected), computed: toHex(root) }
  throw new Fault(
    'store/state-root',
    `state root mismatch after block ${describeBlock(last)} (computed ${roots.computed}, header has ${roots.expected}), and part of this state is already stored: remove the store's directory to resync`,
    { number: last.number, hash: last.hash, ...roots },
  )
}

/** Removes all slots of an account, in several transactions if needed, and returns their number. */
function clearStorage(kv: KeyValue, account: Uint8Array): number {
  for (let total = 0; ; total += ROWS_MAX) {
    const removed = kv.write((tx) => removeSlots(tx, account))
    if (removed < ROWS_MAX) return total + removed
  }
}

/** Removes up to `ROWS_MAX` slots of an account, and returns their number. */
function removeSlots(tx: WriteTx, account: Uint8Array): number {
  const keys: Uint8Array[] = []
  for (let row = tx.seek('storage', account); row && keys.length < ROWS_MAX; row = tx.next('storage')) {
    if (!equalBytes(row.key.subarray(0, 32), account)) break
    keys.push(row.key.slice())
  }

  for (const key of keys) tx.remove('storage', key)
  return keys.length
}
