/**
 * Applies many final blocks at once to a store that is far behind. Only the last value of each key is
 * written, in key order and without history. This takes many transactions. The blocks' own rows are written
 * first, and are not read while they are above the head. Before the first state row, a mark records that the
 * state is between two blocks, and the last block of the run. The last transaction moves the head and removes
 * the mark.
 *
 * Everything can be repeated from the start. A store that still has the mark after a crash becomes consistent
 * when the same blocks, or the same and more, are applied again. Its state trie (trie/bulk-trie.ts) may be
 * changed in part and is then rebuilt from the state.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { concatBytes, equalBytes, fromHex, release, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Compress } from '#io/compress.ts'
import { type KeyValue, reading, type WriteTx } from '#io/storage/key-value.ts'
import { readBlockHash, readHeader, removeBlock } from '#store/rows/chain-rows.ts'
import { readStoredReceipts } from '#store/stored-block.ts'
import { ACCOUNT_KEY, SLOT_KEY } from '#store/rows/block-rows.ts'
import { CHANGES_MAX, type LatestValue, LatestValues } from './latest-values.ts'
import { putStatus, readStatus } from '#store/meta.ts'
import { writePacked } from '#store/rows/packed-rows.ts'
import { prune } from '#store/history/pruning.ts'
import type { BulkApply, StoreWriter } from '#store/store.ts'
import { type Latest, rebuildTrie, type StagedTrie, stageTrie, writeStaged } from '#store/trie/bulk-trie.ts'
import { settle } from '#store/diff-layers/merge.ts'
import { storeWriter, type Writing } from '#store/writer.ts'

/** Limit of rows in one transaction, because LMDB's list of dirty pages is bounded. */
const ROWS_MAX = 30_000
/** Room that is kept free for the next delta. One delta has fewer changes. */
const ROOM_FOR_A_DELTA = CHANGES_MAX / 4

/** Limit of changes while the new trie rows are held in memory. Each change needs about a kilobyte. */
const STAGED_CHANGES_MAX = 50_000

export interface BulkParts extends Writing {
  readonly kv: KeyValue
  readonly keepsTrie: boolean
}

/**
 * @param isHalfWay true where an earlier process left the mark
 * @param bytesMax approximate limit of the changes held in memory
 */
export function bulkApply(
  { kv, keepsTrie, ...how }: BulkParts,
  {
    head,
    isHalfWay,
    bytesMax,
  }: { readonly head: BlockRef; readonly isHalfWay: boolean; readonly bytesMax: number },
): BulkApply {
  const { hasHoles } = how
  const accounts = new LatestValues(ACCOUNT_KEY)
  const slots = new LatestValues(SLOT_KEY)
  let waiting: Uint8Array[] = []
  let waitingRows = 0
  let last = head
  let lastRoot: Uint8Array = new Uint8Array(0)
  /** True when the trie's rows no longer match the head. */
  let isTrieLost = isHalfWay
  /** The values and trie rows to write at the end, after their root was computed. */
  let proven: { readonly latest: Latest; readonly trie: StagedTrie } | undefined
  /** Addresses whose storage was wiped, with the number of slot changes before that. */
  const cleared = new Map<string, number>()

  const writeBlocks = (): void => {
    kv.write((tx) => {
      for (const rows of waiting) writePacked(tx, rows)
    })
    for (const rows of waiting) release(rows)
    waiting = []
    waitingRows = 0
  }
  const mark = (): void => {
    kv.write((tx) => {
      const status = readStatus(tx)
      status.catchingUpTo = Math.max(last.number, status.catchingUpTo ?? 0)
      status.sequence += 1
      putStatus(tx, status)
    })
  }
  const isWiped = ({ key, place }: LatestValue): boolean =>
    cleared.size > 0 && place < (cleared.get(toHex(key, 0, 20)) ?? 0)
  const writeState = ({
    accounts: ofAccounts,
    slots: ofSlots,
  }: Record<'accounts' | 'slots', Iterable<LatestValue>>): void => {
    mark()
    for (const address of cleared.keys()) clearStorage(kv, fromHex(address))
    writeValues({ kv, hasHoles }, 'accounts', ofAccounts)
    writeValues({ kv, hasHoles }, 'storage', ofSlots, isWiped)
    for (const written of [accounts, slots, cleared]) written.clear()
  }
  const count = (): number => Math.max(accounts.count(), slots.count())
  const provesRoot = (): boolean => {
    // If the trie is rebuilt, its root is known only after that.
    if (!keepsTrie || isTrieLost || proven !== undefined) return true
    if (count() > STAGED_CHANGES_MAX + ROOM_FOR_A_DELTA) isTrieLost = true
    if (isTrieLost) return true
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
    if (keepsTrie) refuseOtherRoot(rebuildTrie(kv), last, lastRoot)
  }

  return {
    last: () => last,
    add({ block, parent, stateRoot, chain, chainCount, ...values }) {
      assert(parent === last.hash, 'each added block extends the one before it')
      assert(proven === undefined, 'no block is added after the root was proven')
      if (last === head) settle(kv, how)
      if (count() > CHANGES_MAX - ROOM_FOR_A_DELTA) {
        writeState({ accounts: accounts.take(), slots: slots.take() })
        isTrieLost = true
      }
      for (let at = 0; at < values.cleared.length; at += 20)
        cleared.set(toHex(values.cleared, at, at + 20), slots.count())
      accounts.add(values.accounts)
      slots.add(values.slots)
      for (const rows of [values.accounts, values.slots]) release(rows)
      last = block
      lastRoot = stateRoot
      waiting.push(chain)
      waitingRows += chainCount
      if (waitingRows >= ROWS_MAX) writeBlocks()
    },
    isFull: () =>
      count() > (keepsTrie ? STAGED_CHANGES_MAX : CHANGES_MAX / 2) ||
      accounts.bytes() + slots.bytes() > bytesMax,
    provesRoot,
    finish(change) {
      assert(provesRoot(), 'a state with a wrong root is not written')
      writeBlocks()
      writeState(proven?.latest ?? { accounts: accounts.take(), slots: slots.take() })
      writeTrie()
      while (!kv.write((tx) => prune(tx, { ...readStatus(tx), historyFrom: last.number }, ROWS_MAX)));
      return kv.write((tx) => moveHead(tx, last, how, change))
    },
  }
}

/** The newest first, so that an interruption leaves no hole. */
export function dropAboveHead(kv: KeyValue, compress: Compress): void {
  const { heads, catchingUpTo } = reading(kv, readStatus)
  if (catchingUpTo !== undefined) return
  let last = heads.head.number
  while (reading(kv, (tx) => readBlockHash(tx, last + 1)) !== undefined) last++
  for (; last > heads.head.number; last--)
    kv.write((tx) => {
      const [header, receipts] = [readHeader(tx, last), readStoredReceipts(tx, last, { compress })]
      assert(header !== undefined && receipts !== undefined, 'the rows of a block are written together')
      removeBlock(tx, header, receipts)
    })
}

function moveHead(tx: WriteTx, last: BlockRef, how: Writing, change: (writer: StoreWriter) => void): number {
  const status = readStatus(tx)
  assert((status.catchingUpTo ?? 0) <= last.number, 'a run reaches the end of an interrupted one')
  status.sequence += 1
  status.heads = { ...status.heads, head: last }
  status.historyFrom = last.number
  status.catchingUpTo = undefined
  change(storeWriter(tx, status, how))
  putStatus(tx, status)
  return status.sequence
}

function writeValues(
  { kv, hasHoles }: Pick<BulkParts, 'kv' | 'hasHoles'>,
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
        if ((value.value.length === 0 && !hasHoles) || isWiped(value)) tx.remove(table, value.key)
        else tx.put(table, value.key, value.value)
      }
    })
}

/** @throws Fault store/state-root */
function refuseOtherRoot(root: Uint8Array, last: BlockRef, expected: Uint8Array): void {
  if (equalBytes(root, expected)) return
  const roots = { expected: toHex(expected), computed: toHex(root) }
  throw new Fault(
    'store/state-root',
    `the state after block ${describeBlock(last)} has root ${roots.computed}, but its header has ${roots.expected}, and the store contains a part of this state: remove the store's folder to fill it again`,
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
