/**
 * Presents a non-canonical branch as a store view. Blocks up to the fork point come from a view of
 * the canonical chain, and the branch's own blocks come from memory.
 */
import type { Address, BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type BlockFrame, type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { contractAddressOf } from '#ethereum/chain/transaction/sender.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import { LayeredState } from '#ethereum/chain/delta/layered-state.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { compareBytes, concatBytes, equalBytes, fromHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { blockAnnexOf, encodeTransactionAnnexes } from './codec/annex.ts'
import { encodeReceipts } from './codec/receipt.ts'
import { firstSlots } from './preimages.ts'
import { accountRow, cellsOf, slotRow } from './rows/delta-columns.ts'
import { ACCOUNT_KEY_BYTES, accountIn, Tag, withTag } from './rows/rows.ts'
import { blockSize } from './rows/block-size.ts'
import { groupOf } from './rows/body-rows.ts'
import { encodeLog, LOG_ADDRESS_AT, LOG_FIXED_BYTES } from './codec/receipt.ts'
import type { RawBlock, StoreView, StoredLog, StoredReceipt } from './store-view.ts'
import type { ChangedKeys } from './changed-keys.ts'
import { summaryOf } from './stored-block.ts'
import { proofsOf } from './trie/proofs.ts'

const TOPIC_BYTES = 32
const ADDRESS_BYTES = 20

/**
 * Creates a view whose chain ends with the blocks of `frames`.
 *
 * @param frames at least one frame, each the parent of the next; the first one's parent must be canonical in
 *   `storeView`
 * @param pace called before each branch block that is applied to a state or trie; it may throw to cancel the
 * work
 */
export function branchView(storeView: StoreView, frames: readonly Frame[], pace: Pace = unpaced): StoreView {
  const [first] = frames
  assert(first !== undefined, 'a branch must have at least one block')
  const from = first.block.header.number
  assert(
    storeView.hashAt(from - 1) === first.block.header.parentHash,
    'the parent of a branch must be canonical',
  )

  const head: BlockRef = refOf((frames.at(-1) as Frame).block.header)
  const numbers = new Map<BlockHash, number>(
    frames.map(({ block: { header } }) => [header.hash, header.number]),
  )

  const at = createReadAt(frames, from)
  const hashAt = (number: number): BlockHash | undefined =>
    at(number, ({ block }) => block.header.hash, storeView.hashAt)
  const framesTo = (number: number): readonly Frame[] => frames.slice(0, Math.max(0, number - from + 1))

  return {
    ...storeView,
    isSideChain: true,
    // Every state of the branch is built on the state at the fork point. If that is pruned, report that no
    // state can be read.
    historyFrom: from - 1 < storeView.historyFrom ? head.number + 1 : storeView.historyFrom,
    heads: { ...storeView.heads, head },
    hashAt,
    header: (number) =>
      at(
        number,
        ({ block }) => block.header,
        (n) => storeView.header(n),
      ),
    numberOf(hash) {
      const number = numbers.get(hash) ?? storeView.numberOf(hash)
      return number !== undefined && hashAt(number) === hash ? number : undefined
    },
    stateAt(number) {
      return number < from
        ? storeView.stateAt(number)
        : stateAfter(storeView.stateAt(from - 1), frames.slice(0, number - from + 1), pace)
    },
    isInGap: (number) =>
      number < from ? storeView.isInGap(number) : frames[number - from]?.level === 'healing',
    provenance: (number) => (number < from ? storeView.provenance(number) : frames[number - from]),
    changedBy: (number) =>
      at(
        number,
        ({ delta }) => keysOf(delta),
        (n) => storeView.changedBy(n),
      ) ?? NO_CHANGES,
    valueAt(number, tagged) {
      for (const { delta } of framesTo(number).toReversed()) {
        const value = valueIn(delta, tagged)
        if (value !== undefined) return value
      }

      // No branch block up to `number` has changed the key. If the store lacks its value at the fork point, a
      // later branch block may have recorded it as the previous value.
      const later = frames.slice(framesTo(number).length)
      return storeView.valueAt(Math.min(number, from - 1), tagged) ?? valueBefore(later, tagged)
    },
    // Both methods concern unhashed slot keys (preimages). The first lists the known ones. The second reports
    // whether that list may be incomplete for an account, as when a delta has its slots only as hashes.
    plainSlots: (range) =>
      firstSlots(
        [...storeView.plainSlots(range), ...frames.flatMap(({ delta }) => plainSlotsIn(delta))],
        range,
      ),
    hasHashOnlySlots: (account, number) =>
      storeView.hasHashOnlySlots(account, Math.min(number, from - 1)) ||
      framesTo(number).some(
        ({ delta }) => !delta.preimages && rowOf(delta.slots.accountHashes, account) !== undefined,
      ),
    proofsAt(number, readPace) {
      const rows = this.trieRows(number, readPace)
      return rows && proofsOf(rows)
    },
    trieRows(number = head.number, readPace = pace) {
      const below = storeView.trieRows(Math.min(number, from - 1), readPace)
      if (below === undefined || number < from) return below
      return trieOf(below, frames.slice(0, number - from + 1), pace)
    },
    ...blockReaders(storeView, at),
    ...receiptReaders(storeView, at),
    transaction(hash) {
      for (const { block } of frames) {
        const index = block.transactions.findIndex((one) => equalBytes(one.hash, hash))
        if (index >= 0) return { number: block.header.number, index }
      }

      // A canonical block above the fork point is not on this branch, so ignore its transactions.
      const found = storeView.transaction(hash)
      return found !== undefined && found.number < from ? found : undefined
    },
    // The last block in the log index, which does not cover the branch's own blocks.
    indexed: Math.min(storeView.indexed, from - 1),
  }
}

/**
 * Reads a block of the branch from memory, and an older block from the chain. Returns undefined above the
 * branch's head.
 */
type ReadAt = <T>(
  number: number,
  ofBranch: (frame: Frame) => T,
  ofChain: (number: number) => T | undefined,
) => T | undefined

/** Creates the `ReadAt` of a branch whose first block has the number `from`. */
function createReadAt(frames: readonly Frame[], from: number): ReadAt {
  return (number, ofBranch, ofChain) => {
    if (number < from) return ofChain(number)
    const frame = frames[number - from]
    return frame && ofBranch(frame)
  }
}

/** Creates the view's methods for block bodies. */
function blockReaders(storeView: StoreView, at: ReadAt) {
  return {
    block: (number) =>
      at(
        number,
        ({ block }) => ({ ...block, size: rawOf(block).size }),
        (n) => storeView.block(n),
      ),
    blockFrame: (number) =>
      at<BlockFrame>(
        number,
        (frame) => frame,
        (n) => storeView.blockFrame(n),
      ),
    isWithoutRules: (number) =>
      at(
        number,
        ({ withoutRules }) => withoutRules === true,
        (n) => storeView.isWithoutRules(n),
      ) ?? false,
    annex: (number) => at(number, blockAnnexOf, (n) => storeView.annex(n)),
    rawBlock: (number, header) => at(number, annexedRawOf, (n) => storeView.rawBlock(n, header)),
    blockSummary: (number) =>
      at(
        number,
        ({ block }) => summaryOf(rawOf(block)),
        (n) => storeView.blockSummary(n),
      ),
    visitTransactions: (number, visit) =>
      at(
        number,
        ({ block: { transactions, senders } }) =>
          transactions.forEach(({ raw }, i) =>
            // Pass `sender ‖ transaction`, with the offset of the transaction and that of the sender.
            visit(concatBytes(senders[i] as Address, raw), ADDRESS_BYTES, 0),
          ),
        (n) => storeView.visitTransactions(n, visit),
      ),
    transactionGroup: (number, group) =>
      at(
        number,
        (frame) => groupOf(annexedRawOf(frame), group),
        (n) => storeView.transactionGroup(n, group),
      ),
    accessList: (number) =>
      at(
        number,
        ({ accessList }) => accessList,
        (n) => storeView.accessList(n),
      ),
    transactionHashes: (number) =>
      at(
        number,
        ({ block }) => concatBytes(...block.transactions.map(({ hash }) => hash)),
        (n) => storeView.transactionHashes(n),
      ),
    logContext: (number) =>
      at(
        number,
        ({ block: { header, transactions }, clientJson }) => ({
          hash: header.hash,
          number,
          timestamp: header.timestamp,
          changes: clientJson,
          transactionHash: (index: number) => transactions[index]?.hash,
        }),
        (n) => storeView.logContext(n),
      ),
  } satisfies Partial<StoreView>
}

/** Creates the view's methods for receipts and logs. */
function receiptReaders(storeView: StoreView, at: ReadAt) {
  return {
    receipts: (number, readPace) => at(number, receiptsOf, (n) => storeView.receipts(n, readPace)),
    gasUsed: (number) =>
      at(
        number,
        (frame) => receiptsOf(frame).map(({ gasUsed }) => Number(gasUsed)),
        (n) => storeView.gasUsed(n),
      ),
    receiptList: (number) =>
      at(
        number,
        (frame) =>
          encodeReceipts(
            frame.receipts,
            receiptsOf(frame).map(({ contractAddress }) => contractAddress),
          ),
        (n) => storeView.receiptList(n),
      ),
    receipt: (number, index) =>
      at(
        number,
        (frame) => receiptsOf(frame)[index] as StoredReceipt,
        (n) => storeView.receipt(n, index),
      ),
    logs: (number, visit, firstIndex) =>
      at(
        number,
        (frame) => visitLogs(frame, visit),
        (n) => storeView.logs(n, visit, firstIndex),
      ),
  } satisfies Partial<StoreView>
}

const NO_CHANGES: ChangedKeys = { keys: [], cleared: [] }

/** Lists the keys that a delta changes, in the form of `StoreView.changedBy`. */
function keysOf({ accounts, slots, cleared, preimages }: Delta): ChangedKeys {
  const keys = [
    ...cellsOf(accounts.hashes, 32).map((hash) => withTag(Tag.account, hash)),
    ...cellsOf(slots.hashes, 32).map((hash, i) =>
      withTag(Tag.slot, concatBytes(row(slots.accountHashes, i, 32), hash)),
    ),
  ]
  return { keys, cleared: cellsOf(cleared, 32), ...(preimages && { preimages }) }
}

/**
 * Lists a delta's slots as `account hash ‖ unhashed slot key`. The list is empty if the delta has only hashed
 * keys.
 */
function plainSlotsIn({ slots, preimages }: Delta): Uint8Array[] {
  if (preimages === undefined) return []
  return cellsOf(preimages.slotKeys, 32).map((key, i) => concatBytes(row(slots.accountHashes, i, 32), key))
}

/**
 * Returns the value that a delta gives to a key, in its stored encoding, or undefined if it leaves the key
 * alone.
 *
 * @param tagged a byte for the key's kind (account or slot), followed by the hashed key
 */
function valueIn({ accounts, slots, cleared }: Delta, tagged: Uint8Array): Uint8Array | undefined {
  const account = accountIn(tagged)
  if (tagged[0] === Tag.account) {
    const i = rowOf(accounts.hashes, account)
    return i === undefined ? undefined : accountRow(accounts, i)
  }

  const slot = tagged.subarray(ACCOUNT_KEY_BYTES)
  const i = rowOf(slots.accountHashes, account, (at) => compareBytes(row(slots.hashes, at, 32), slot))
  if (i !== undefined) return slotRow(slots, i)

  // A slot that the delta does not list becomes zero if its account's storage is cleared.
  return rowOf(cleared, account) === undefined ? undefined : new Uint8Array(0)
}

/**
 * Returns the stored value that a key had before these frames, as recorded by the first frame that changes
 * it. Returns undefined if no frame changes the key, or if that frame lacks the previous values.
 */
function valueBefore(frames: readonly Frame[], tagged: Uint8Array): Uint8Array | undefined {
  const { delta, before } = frames.find((frame) => valueIn(frame.delta, tagged) !== undefined) ?? {}
  if (delta === undefined || before === undefined) return undefined

  // Look the key up in a copy of the delta that has the previous values instead of the new ones.
  const accounts = { ...delta.accounts, ...before }
  const slots = { ...delta.slots, values: before.slotValues }
  return valueIn({ ...delta, accounts, slots, cleared: new Uint8Array(0) }, tagged)
}

/**
 * Finds a hash in a sorted column by binary search, and returns its row, or undefined if it is not there.
 *
 * @param breakTie compares a row that has this hash with the wanted row, if the column repeats hashes
 */
function rowOf(
  column: Uint8Array,
  hash: Uint8Array,
  breakTie = (_i: number): number => 0,
): number | undefined {
  let low = 0
  let high = column.length / 32
  while (low < high) {
    const middle = (low + high) >>> 1
    const order = compareBytes(row(column, middle, 32), hash) || breakTie(middle)
    if (order === 0) return middle
    if (order < 0) low = middle + 1
    else high = middle
  }
  return undefined
}

/** A block's header and state changes. */
export interface BlockChanges extends Pick<Frame, 'delta'> {
  readonly block: Pick<Frame['block'], 'header'>
}

/**
 * Applies the deltas of `frames` on top of `base` in memory, and returns the resulting state. `pace` is
 * called before each block.
 */
export function stateAfter(base: StateView, frames: readonly BlockChanges[], pace: Pace): StateView {
  const state = new LayeredState(base)
  for (const { delta } of frames) {
    pace()
    state.apply(delta)
  }

  const hashes = new Map(frames.map(({ block: { header } }) => [header.number, fromHex(header.hash)]))

  return {
    account: (address, out) => state.account(address, out),
    slot: (address, slot, out) => state.slot(address, slot, out),
    ...(base.hasStorage && { hasStorage: (address: Address) => state.hasStorage(address) }),
    code: (hash) => state.code(hash),
    blockHash(number, out) {
      const hash = hashes.get(number)
      if (hash === undefined) return state.blockHash(number, out)
      out.set(hash)
      return Lookup.found
    },
  }
}

/** Returns the trie after the last of `frames`, built in memory on `below`, the trie at the fork point. */
function trieOf(below: TrieReader, frames: readonly Frame[], pace: Pace): TrieReader {
  const rows = stagedRows(below)
  for (const { delta } of frames) {
    pace()
    updateStateTrie(rows, delta)
  }
  return rows
}

function rawOf({ transactions, ...block }: Frame['block']): RawBlock {
  const raw = { ...block, transactions: transactions.map((transaction) => transaction.raw) }
  return { ...raw, hashes: transactions.map(({ hash }) => hash), size: blockSize(raw) }
}

/**
 * Returns a frame's block with encoded transactions. If the block is without trusted rules or has parts of
 * unknown layout, each transaction also gets its *annex*, the extra data from which the node's JSON is
 * reproduced.
 */
function annexedRawOf(frame: Frame): RawBlock {
  const raw = rawOf(frame.block)
  return blockAnnexOf(frame) ? { ...raw, annexes: encodeTransactionAnnexes(frame) } : raw
}

/** Returns a frame's receipts with the derived fields that stored receipts have. */
function receiptsOf({ block: { transactions, senders }, receipts }: Frame): readonly StoredReceipt[] {
  let gasBefore = 0n
  let firstLogIndex = 0

  return receipts.map((receipt, i): StoredReceipt => {
    const transaction = transactions[i]
    assertStored(transaction !== undefined, 'every receipt must have a transaction')

    const contractAddress = contractAddressOf(transaction, senders[i] as Address, receipt)
    const created = contractAddress && { contractAddress }
    const stored = { ...receipt, ...created, gasUsed: receipt.cumulativeGasUsed - gasBefore, firstLogIndex }

    gasBefore = receipt.cumulativeGasUsed
    firstLogIndex += receipt.logs.length
    return stored
  })
}

/** Visits a frame's logs in their stored encoding, until `visit` returns false. */
function visitLogs({ receipts }: Frame, visit: (log: StoredLog) => boolean): void {
  let logIndex = 0
  for (const [transactionIndex, { logs }] of receipts.entries())
    for (const log of logs) {
      const bytes = encodeLog(log, transactionIndex)
      const topicCount = log.topics.length
      const row = {
        logIndex: logIndex++,
        transactionIndex,
        bytes,
        topicCount,
        addressAt: LOG_ADDRESS_AT,
        topicsAt: LOG_FIXED_BYTES,
        dataAt: LOG_FIXED_BYTES + TOPIC_BYTES * topicCount,
        dataTo: bytes.length,
      }

      if (!visit(row)) return
    }
}
