/** A stable snapshot of the store: the state of each block within the horizon, and the canonical chain. */
import type { Part } from '#chain/part.ts'
import type { Address, BlockHash, BlockRef, Hash32 } from '#chain/block/block-ref.ts'
import type { Withdrawal } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import type { Receipt } from '#chain/transaction/receipt.ts'
import type { StateView } from '#chain/state-view.ts'
import type { Pace } from '#lib/pace.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import type { TrieReader } from '#chain/trie/rows.ts'
import type { Compress } from '#io/compress.ts'
import type { CopyMark } from './base-state/copy-mark.ts'
import type { JoinPoint } from './base-state/join-point.ts'
import type { TopRows } from './base-state/overlay.ts'
import type { TransactionVisit } from './codec/body.ts'
import type { Heads, StoreIdentity } from './identity.ts'
import type { LogSearch } from './log-index/log-search.ts'
import type { StateProofs } from './trie/proofs.ts'
import type { BaseMark } from './chunks/base-mark.ts'

export type Chore = 'prune' | 'merge' | 'joinPostings' | 'widen'

export interface Snapshot {
  identity(): StoreIdentity
  /**
   * The sequence number of the commit that this snapshot shows. Each commit stores the next number in its own
   * transaction.
   */
  readonly sequence: number
  readonly heads: Heads
  /** The next feed position to read, and the feed machine's state before it. */
  readonly position: number
  machine(): Uint8Array | undefined
  /** The oldest block whose state can be read. */
  readonly historyFrom: number
  /** The most urgent work that an idle writer has left, besides new blocks for the index. */
  chore(): Chore | undefined
  /** The oldest block with header, body and receipts in the store (the base). */
  readonly chainFrom: number
  /** The store began without a state, so keys may be missing. */
  readonly hasHoles: boolean
  /** Reads outside this part find nothing, and must not be made. */
  readonly holds: Part
  /** The block that the store began at. The store has every change of the state since then. */
  first(): BlockRef
  /** Names the chunks under the store. With them, `copied` is undefined. */
  baseMark(): BaseMark | undefined
  /** How far the holes are filled. Undefined without a copy of the state that is true for this chain. */
  copied(): CopyMark | undefined
  /** Keys that blocks have changed, from a tagged key on, with their values after block `number`. */
  topRows(number: number, wanted: { readonly from: Uint8Array; readonly rowsMax: number }): TopRows
  /** All that another store needs to begin at this head. Undefined where the side frames are too large. */
  joinPoint(): JoinPoint | undefined
  /**
   * The store's first block. Headers are available from this block on, or from chainFrom if older blocks were
   * copied.
   */
  readonly headersFrom: number
  /**
   * Present while the state or the head is moving to this block, in several transactions. The store must not
   * be served then.
   */
  readonly catchingUpTo: number | undefined
  /** The state after block `number`, which must be within historyFrom..head. Valid until release. */
  stateAt(number: number): StateView
  /** About how many seeks in the history one key of that state may cost. */
  seeksAt(number: number): number
  /** What block `number` changed of the state; it must be above historyFrom, where its changes are kept. */
  changedBy(number: number): ChangedKeys
  /**
   * The least key from `from` on that the account's storage may have after block `number`. Its value there may be
   * zero. Keys of a base are not known.
   */
  nextSlot(address: Address, from: Hash32, number: number): Hash32 | undefined
  /** Merkle proofs of the same state; undefined where the store keeps no state trie. `pace` is asked while an old row is looked for. */
  proofsAt(number: number, pace?: Pace): StateProofs | undefined
  /** The rows of the state trie after block `number`, by default the head. */
  trieRows(number?: number, pace?: Pace): TrieReader | undefined
  /** Of the canonical chain; undefined above the head or below chainFrom. */
  hashAt(number: number): BlockHash | undefined
  header(number: number): Header | undefined
  /** The number of a canonical block. */
  numberOf(hash: BlockHash): number | undefined
  block(number: number): StoredBlock | undefined
  /**
   * The block with its transactions as bytes. This is much cheaper and enough for most answers. Pass `header`
   * if it is known.
   */
  rawBlock(number: number, header?: Header): RawBlock | undefined
  /** Visits a block's transactions in order, without copying. The cheapest way to read a few fields. */
  visitTransactions(number: number, visit: TransactionVisit): void
  /** The nth GROUP_TRANSACTIONS transactions of a block, without reading the others. Empty behind the last ones. */
  transactionGroup(number: number, group: number): Pick<RawBlock, 'senders' | 'transactions'> | undefined
  /** What all logs of a block have in common. */
  logPlace(number: number): LogPlace | undefined
  /** The transaction hashes in order. Cheaper than reading the block. */
  transactionHashes(number: number): readonly Hash32[] | undefined
  /** `pace` is asked at each log. */
  receipts(number: number, pace?: Pace): readonly StoredReceipt[] | undefined
  /** Gas of each transaction of a block: a small part of the work of its receipts. */
  gasUsed(number: number): readonly number[] | undefined
  /** The receipts of a block as they are stored, to read single ones from. */
  receiptList(number: number): Uint8Array | undefined
  receipt(number: number, index: number, list: Uint8Array): StoredReceipt | undefined
  /** The position of a transaction on the canonical chain. */
  transaction(hash: Hash32): { readonly number: number; readonly index: number } | undefined
  /**
   * Visits the logs of block `number` in order until `visit` returns false. `visit` must not read other logs.
   */
  logs(number: number, visit: (log: StoredLog) => boolean): void
  /** The last block whose logs are in the index. */
  readonly indexed: number
  /**
   * Visits, in order, the candidates of a search in blocks `from` to `to`, until `visit` returns false. The
   * caller must check whether a log matches. The range must be in one epoch and within chainFrom..indexed.
   * `visit` must not read other logs.
   */
  indexedLogs(
    search: LogSearch,
    range: { readonly from: number; readonly to: number },
    visit: (number: number, log: StoredLog) => boolean,
  ): void
  /** The compression of side frames. */
  readonly compress: Compress
  /** An encoded side frame, see StoreWriter.putSide. */
  side(key: Uint8Array): Uint8Array | undefined
  release(): void
}

/** Keys of the state; an account is listed for its own record, and not for its slots. */
export interface ChangedKeys {
  readonly accounts: readonly Address[]
  readonly slots: readonly { readonly address: Address; readonly key: Hash32 }[]
}

export interface StoredBlock {
  readonly header: Header
  readonly transactions: readonly Transaction[]
  readonly senders: readonly Address[]
  readonly ommers: readonly Header[]
  readonly withdrawals?: readonly Withdrawal[]
  /** Length of the block's RLP, for `size` in eth_getBlock. */
  readonly size: number
}

export interface RawBlock extends Omit<StoredBlock, 'transactions'> {
  /** Canonical bytes. */
  readonly transactions: readonly Uint8Array[]
  readonly hashes: readonly Hash32[]
}

export interface StoredReceipt extends Receipt {
  readonly gasUsed: bigint
  /** The address of the contract that the transaction created. */
  readonly contractAddress?: Address
  /** Block-wide index of its first log. */
  readonly firstLogIndex: number
}

/** A log in the bytes of its row, with the positions of its parts. Valid until `visit` returns. */
export interface StoredLog {
  /** Block-wide. */
  readonly logIndex: number
  readonly transactionIndex: number
  readonly bytes: Uint8Array
  readonly addressAt: number
  /** Start of the topics, of 32 bytes each. */
  readonly topicsAt: number
  readonly topicCount: number
  readonly dataAt: number
  readonly dataTo: number
}

export interface LogPlace {
  readonly hash: BlockHash
  readonly number: number
  /** Seconds. */
  readonly timestamp: number
  transactionHash(index: number): Hash32 | undefined
}
