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
 * blocks, or these and later ones, are applied again. Its state trie (trie/bulk-trie.ts) may be partly
 * updated, so it is then rebuilt from the state.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { concatBytes, equalBytes, fromHex, release, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Compressor } from '#io/compress.ts'
import { type KeyValue, reading, type WriteTx } from '#io/storage/key-value.ts'
import { readBlockHash, readHeader, removeBlock } from '#store/rows/chain-rows.ts'
import { readStoredReceipts } from '#store/stored-block.ts'
import { ACCOUNT_KEY, SLOT_KEY } from '#store/rows/block-rows.ts'
import { CHANGES_MAX, type LatestValue, LatestValues } from './latest-values.ts'
import { putStatus, readStatus } from '#store/meta.ts'
import { writePacked } from '#store/rows/packed-rows.ts'
import { prune } from '#store/history/pruning.ts'
import type { BulkApply, StoreWriter } from '#store/store.ts'
import {
  type LatestState,
  rebuildTrie,
  type StagedTrie,
  stageTrie,
  writeStaged,
} from '#store/trie/bulk-trie.ts'
import { flushDiffLayers } from '#store/diff-layers/merge.ts'
import { storeWriter, type WriteContext } from '#store/writer.ts'

/** Maximum rows per transaction, because LMDB's list of dirty pages is bounded. */
const ROWS_MAX = 30_000
/** Capacity kept free for the next delta. A single delta has fewer changes than this. */
const DELTA_HEADROOM = CHANGES_MAX / 4

/** Maximum changes for which the new trie rows are staged in memory. Each change needs about a kilobyte. */
const STAGED_CHANGES_MAX = 50_000

export interface BulkDeps extends WriteContext {
  readonly kv: KeyValue
  readonly keepsTrie: boolean
}

/**
 * Starts a bulk run on top of `head`.
 *
 * @param isHalfWay true if an earlier process was interrupted and left the marker
 * @param bytesMax approximate limit of the changes held in memory
 */
export function bulkApply(
  { kv, keepsTrie, ...context }: BulkDeps,
  {
    head,
    isHalfWay,
    bytesMax,
  }: { readonly head: BlockRef; readonly isHalfWay: boolean; readonly bytesMax: number },
): BulkApply {
  const { hasPartialState } = context
  const accounts = new LatestValues(ACCOUNT_KEY)
  const slots = new LatestValues(SLOT_KEY)
  let pending: Uint8Array[] = []
  let pendingRows = 0
  let last = head
  let lastRoot: Uint8Array = new Uint8Array(0)
  /** True when the trie's rows no longer match the head. */
  let isTrieStale = isHalfWay
  /** The values and trie rows to write at the end, after their root was computed. */
  let proven: { readonly latest: LatestState; readonly trie: StagedTrie } | undefined
  /** Addresses whose storage was wiped, with the number of slot changes before that. */
  const cleared = new Map<string, number>()

  const writeBlocks = (): void => {
    kv.write((tx) => {
      for (const rows of pending) writePacked(tx, rows)
    })
    for (const rows of pending) release(rows)
    pending = []
    pendingRows = 0
  }
  const writeMarker = (): void => {
    kv.write((tx) => {
      const status = readStatus(tx)
      status.catchingUpTo = Math.max(last.number, status.catchingUpTo ?? 0)
      status.sequence += 1
      putStatus(tx, status)
    })
  }
  const isWiped = ({ key, index }: LatestValue): boolean =>
    cleared.size > 0 && index < (cleared.get(toHex(key, 0, 20)) ?? 0)
  const writeState = ({
    accounts: ofAccounts,
    slots: ofSlots,
  }: Record<'accounts' | 'slots', Iterable<LatestValue>>): void => {
    writeMarker()
    for (const address of cleared.keys()) clearStorage(kv, fromHex(address))
    writeValues({ kv, hasPartialState }, 'accounts', ofAccounts)
    writeValues({ kv, hasPartialState }, 'storage', ofSlots, isWiped)
    for (const written of [accounts, slots, cleared]) written.clear()
  }
  const count = (): number => Math.max(accounts.count(), slots.count())
  const provesRoot = (): boolean => {
    // If the trie is rebuilt, its root is known only after that.
    if (!keepsTrie || isTrieStale || proven !== undefined) return true
    if (count() > STAGED_CHANGES_MAX + DELTA_HEADROOM) isTrieStale = true
    if (isTrieStale) return true
    const latest = {
      accounts: [...accounts.take()],
      slots: [...slots.take()].filter((value) => !isWiped(value)),
      cleared: [...cleared.keys()].map(fromHex),
    }
    const trie = stageTrie(kv, latest)
    proven = { latest, trie }
    return equalBytes(trie.root, lastRoot)
  }
  const writeTrie = (): void => {
    if (proven !== undefined) return writeStaged(kv, proven.trie)
    if (keepsTrie) verifyStateRoot(rebuildTrie(kv), last, lastRoot)
  }

  return {
    last: () => last,
    add({ block, parent, stateRoot, chain, chainCount, ...values }) {
      assert(parent === last.hash, 'each added block must extend the previous one')
      assert(proven === undefined, 'no block may be added after the state root was verified')
      if (last === head) flushDiffLayers(kv, context)
      if (count() > CHANGES_MAX - DELTA_HEADROOM) {
        writeState({ accounts: accounts.take(), slots: slots.take() })
        isTrieStale = true
      }
      for (let at = 0; at < values.cleared.length; at += 20)
        cleared.set(toHex(values.cleared, at, at + 20), slots.count())
      accounts.add(values.accounts)
      slots.add(values.slots)
      for (const rows of [values.accounts, values.slots]) release(rows)
      last = block
      lastRoot = stateRoot
      pending.push(chain)
      pendingRows += chainCount
      if (pendingRows >= ROWS_MAX) writeBlocks()
    },
    isFull: () =>
      count() > (keepsTrie ? STAGED_CHANGES_MAX : CHANGES_MAX / 2) ||
      accounts.bytes() + slots.bytes() > bytesMax,
    verifyRoot: provesRoot,
    finish(change) {
      assert(provesRoot(), 'a state with the wrong root must not be written')
      writeBlocks()
      writeState(proven?.latest ?? { accounts: accounts.take(), slots: slots.take() })
      writeTrie()
      while (!kv.write((tx) => prune(tx, { ...readStatus(tx), historyFrom: last.number }, ROWS_MAX)));
      return kv.write((tx) => moveHead(tx, last, context, change))
    },
  }
}

/**
 * Removes the blocks that an unfinished run left above the head, newest first so that an interruption leaves
 * no gap.
 */
export function dropAboveHead(kv: KeyValue, compress: Compressor): void {
  const { heads, catchingUpTo } = reading(kv, readStatus)
  if (catchingUpTo !== undefined) return
  let last = heads.head.number
  while (reading(kv, (tx) => readBlockHash(tx, last + 1)) !== undefined) last++
  for (; last > heads.head.number; last--)
    kv.write((tx) => {
      const [header, receipts] = [readHeader(tx, last), readStoredReceipts(tx, last, { compress })]
      assert(
        header !== undefined && receipts !== undefined,
        'the header and receipts of a block must be stored together',
      )
      removeBlock(tx, header, receipts)
    })
}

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
  status.catchingUpTo = undefined
  change(storeWriter(tx, status, context))
  putStatus(tx, status)
  return status.sequence
}

function writeValues(
  { kv, hasPartialState }: Pick<BulkDeps, 'kv' | 'hasPartialState'>,
  table: 'accounts' | 'storage',
  latest: Iterable<LatestValue>,
  isWiped: (value: LatestValue) => boolean = () => false,
): void {
  const values = latest[Symbol.iterator]()
  for (let more = true; more; )
    kv.write((tx) => {
      for (let left = ROWS_MAX; left > 0; left--) {
        const { done, value } = values.next()
        if (done === true) {
          more = false
          return
        }
        if ((value.value.length === 0 && !hasPartialState) || isWiped(value)) tx.remove(table, value.key)
        else tx.put(table, value.key, value.value)
      }
    })
}

/**
 * Checks the root of the rebuilt trie against the last block's header.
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

/** Removes all slots of an address, in several transactions if needed. */
function clearStorage(kv: KeyValue, address: Uint8Array): void {
  while (kv.write((tx) => removeSlots(tx, address)) === ROWS_MAX);
}

function removeSlots(tx: WriteTx, address: Uint8Array): number {
  const keys: Uint8Array[] = []
  const first = concatBytes(address, new Uint8Array(32))
  for (let row = tx.seek('storage', first); row && keys.length < ROWS_MAX; row = tx.next('storage')) {
    if (!equalBytes(row.key.subarray(0, 20), address)) break
    keys.push(row.key.slice())
  }
  for (const key of keys) tx.remove('storage', key)
  return keys.length
}
