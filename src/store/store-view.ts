/**
 * The read interface of the store. A `StoreView` is a consistent view of one commit: the canonical chain, and
 * the state of each block within the state history window.
 *
 * A *partial-state* store started at a recent block without that block's state, and reads the keys that it
 * lacks from its base state. *Backfill* fetches the blocks from before that start block. State keys are
 * hashed. A *tagged* key is a hashed key after a byte for its kind (account or slot), and a *plain* key is an
 * unhashed one. A `pace` argument is called regularly during a long read, and may throw to cancel it.
 */
import type { Part } from '#ethereum/chain/part.ts'
import type { Address, BlockHash, BlockRef, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { LogChanges } from '#ethereum/chain/block/client-json.ts'
import type { BlockFrame, Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { PageCache } from '#base/io/storage/page-cache.ts'
import type { StateSyncMarker } from './base-state/sync-marker.ts'
import type { RepairMarker } from './base-state/repair-marker.ts'
import type { RootCheckMarker } from './base-state/root-check-marker.ts'
import type { Range } from './base-state/entries.ts'
import type { WantedRange } from './state-range.ts'
import type { JoinPoint } from './base-state/join-point.ts'
import type { LocalRows } from './base-state/local-layer.ts'
import type { ChangedKeys } from './changed-keys.ts'
import type { BlockAnnex } from './codec/annex.ts'
import type { TransactionVisitor } from './codec/body.ts'
import type { Heads, StoreIdentity } from './identity.ts'
import type { LogSearch } from './log-index/log-search.ts'
import type { Chain } from './sealed/segment.ts'
import type { SlotRange } from './preimages.ts'
import type { Provenance } from './rows/body-rows.ts'
import type { StateProofs } from './trie/proofs.ts'
import type { TrieStatus } from './trie/trie-status.ts'
import type { BaseMarker } from './chunks/base-marker.ts'

/**
 * Background work of an idle writer: pruning state history, merging recent blocks' changes into the state
 * tables, compacting the log index (`joinPostings`), and compacting state history (`widen`).
 */
export type MaintenanceTask = 'prune' | 'merge' | 'joinPostings' | 'widen'

/** A read-only view of one commit. It holds a read transaction until `release` is called. */
export interface StoreView {
  identity(): StoreIdentity
  /**
   * The sequence number of the commit that this view shows. Each commit stores the next number in its own
   * transaction.
   */
  readonly sequence: number
  readonly heads: Heads
  /** The next feed position to read. */
  readonly position: number
  /** Returns the encoded state of the fork-choice machine before `position`, or undefined if none is stored. */
  machine(): Uint8Array | undefined

  /**
   * The oldest block whose state can be read. That is the later of `prunedTo` and `repairedAt`, or `sealed.from` if
   * that is older and the store was opened with its segments.
   */
  readonly historyFrom: number
  /** The oldest block whose state the replica serves from sealed segments, and their last block. */
  readonly sealed: { readonly from: number; readonly to: number } | undefined
  /** Lists those segments. */
  sealedChain(): Chain
  /** The oldest block of which the store or its segments have any history. */
  readonly windowFrom: number
  /** The oldest block to which the store can be undone. */
  readonly prunedTo: number
  /**
   * The head's number when the state was last found to mismatch its state root, or to match it again, or 0 if
   * that never happened. A mismatch does not show which block caused it, so the state of any older block may
   * be wrong.
   */
  readonly repairedAt: number
  /** Returns the most urgent task for an idle writer, apart from indexing new blocks. */
  nextMaintenanceTask(): MaintenanceTask | undefined

  /** The oldest block whose header, body and receipts are in the store. */
  readonly chainFrom: number
  /** Equals `chainFrom` if older blocks have been pruned, and is otherwise 0. */
  readonly prunedBelow: number
  /**
   * True if the store started without a state. A key may then be *missing*: the store does not know its
   * value.
   */
  readonly hasPartialState: boolean
  /**
   * The part of the chain that the store holds: the `state`, the `index` (transactions, receipts and logs),
   * or `all`. Reads outside it find nothing and must not be made.
   */
  readonly holds: Part
  /** Returns the store's start block. The store has every state change since that block. */
  first(): BlockRef
  /**
   * Identifies the snapshot that serves as the store's base state, if there is one. `stateSyncMarker` then
   * returns undefined.
   */
  baseMarker(): BaseMarker | undefined

  /**
   * Returns the progress of state sync, which downloads a copy of the full state. It is undefined if there is
   * no copy that is valid for this chain.
   */
  stateSyncMarker(): StateSyncMarker | undefined
  /** Reports whether the base state has been found to be wrong, and whether it has been repaired. */
  repairMarker(): RepairMarker
  /** Reports whether the store has the full state, and that state has matched a root (base-state/verified.ts). */
  isVerified(): boolean
  rootCheckMarker(): RootCheckMarker
  /** Counts how often the keys that were fetched on demand have been dropped. Undefined if the store needs none. */
  keyDrops(): number | undefined
  /**
   * Reads a range of the full state after block `number`, which must be within prunedTo..head and not below the
   * block of the base state. Returns undefined if that part of the base state is unavailable.
   */
  stateRange(number: number, wanted: WantedRange): Range | undefined
  /**
   * Reads one page of the keys that blocks have changed, from a tagged key on, with their values after block
   * `number`.
   */
  localRows(number: number, wanted: { readonly from: Uint8Array; readonly rowsMax: number }): LocalRows
  /**
   * Returns what another store needs to start at this head. It is undefined if the head is in a gap, the
   * store holds only one part of the chain, or the side-chain frames are too large.
   */
  joinPoint(): JoinPoint | undefined
  /**
   * The number of the store's start block. Headers are available from this block on, or from `chainFrom` if
   * older blocks were backfilled or pruned.
   */
  readonly headersFrom: number
  /**
   * Returns the newest of the blocks that the store kept when it started over at a newer block
   * (retained-blocks.ts), or undefined if it kept none. Backfill need not fetch that block, nor the kept ones
   * below it.
   */
  retainedTo(): number | undefined
  /**
   * The block to which the state or the head is moving in several transactions, or undefined if there is no
   * such move. The store must not be served during one.
   */
  readonly catchingUpTo: number | undefined

  /**
   * Returns the state after block `number`, which must be within historyFrom..head. It is valid until
   * `release`.
   */
  stateAt(number: number): StateView
  /**
   * Returns true for a block whose frame has the level `healing`. The stored state after such a block mixes
   * values from before and after the gap, so it must not be served, exported, or combined with state from
   * elsewhere.
   */
  isInGap(number: number): boolean
  /** Describes how the frame of a stored block was derived and verified. */
  provenance(number: number): Provenance | undefined
  /** Estimates how many database seeks in the state history it may take to read one key at block `number`. */
  seeksAt(number: number): number
  /** Lists the state keys that block `number` changed. The block must be above `historyFrom`. */
  changedBy(number: number): ChangedKeys
  /**
   * Reads a tagged hashed key after block `number`, for callers that lack its preimage. The value has its stored
   * encoding (rows/rows.ts), and is undefined if the key is missing.
   */
  valueAt(number: number, tagged: Uint8Array): Uint8Array | undefined

  /**
   * Set if the view's head is not canonical (branch-view.ts). The store may then lack the previous values of
   * the keys that the side chain changes.
   */
  readonly isSideChain?: true | undefined
  /**
   * An upper bound on the canonical blocks that have cleared an account's storage in the base state, or 0 if
   * none has (cleared-storage.ts).
   */
  readonly lastClearedAt: number
  /** Returns true if a canonical block has cleared the base state's storage of the account with this hash. */
  isCleared(account: Hash32): boolean
  /**
   * Lists slots as `account hash ‖ slot`, in ascending order. These include every slot with a known preimage that is
   * non-zero at any retained block. A partial-state store lists none.
   */
  plainSlots(range: SlotRange): Uint8Array[]
  /** Reports whether `plainSlots` may omit a slot that the account with this hash has after block `number`. */
  hasHashOnlySlots(account: Hash32, number: number): boolean

  /**
   * Returns Merkle proofs of the state after block `number`, or undefined if it is below `proofsFrom`.
   * `pace` is called while history is searched.
   */
  proofsAt(number: number, pace?: Pace): StateProofs | undefined
  /**
   * Returns the rows of the state trie after block `number` (by default the head), or undefined if they are
   * not available.
   */
  trieRows(number?: number, pace?: Pace): TrieReader | undefined
  /** Returns the oldest block that has proofs and trie rows, or undefined if the store has no verified trie. */
  proofsFrom(): number | undefined
  trieStatus(): TrieStatus

  /** Returns the hash of a canonical block, or undefined above the head. Below `chainFrom`, only some are known. */
  hashAt(number: number): BlockHash | undefined
  header(number: number): Header | undefined
  /** Returns the number of the block with this hash, or undefined if it is not a stored canonical block. */
  numberOf(hash: BlockHash): number | undefined
  block(number: number): StoredBlock | undefined
  /** Reads a block with its receipts, as its frame had them. */
  blockFrame(number: number): BlockFrame | undefined
  /**
   * Returns whether the master had no trusted rules for a block. It is false for a block of which only the header is
   * stored.
   */
  isWithoutRules(number: number): boolean
  /**
   * Returns a block's *annex*: the extra data needed to serve it as the node does. Only a block that is
   * without trusted rules or has parts of unknown layout has one.
   */
  annex(number: number): BlockAnnex | undefined
  /**
   * Reads a block without decoding its transactions, which is much cheaper and enough for most responses.
   * Pass `header` if it is known.
   */
  rawBlock(number: number, header?: Header): RawBlock | undefined
  /** Reads what a block has beside its header and transactions, at a cost that does not depend on their number. */
  blockSummary(number: number): BlockSummary | undefined
  /**
   * Visits a block's transactions in order, without copying. This is the cheapest way to read a few fields.
   */
  visitTransactions(number: number, visit: TransactionVisitor): void
  /**
   * Reads one group of `GROUP_TRANSACTIONS` transactions without reading the others. The lists are empty if
   * `group` is past the last one.
   */
  transactionGroup(
    number: number,
    group: number,
  ): Pick<RawBlock, 'senders' | 'transactions' | 'annexes'> | undefined
  /**
   * Reads the RLP of a block's access list (EIP-7928). Only a block within the state history window whose frame
   * had the list has one.
   */
  accessList(number: number): Uint8Array | undefined
  /** Reads the block-level fields that all logs of a block share. */
  logContext(number: number): LogContext | undefined
  /** Reads a block's transaction hashes, concatenated in order. This is cheaper than reading the block. */
  transactionHashes(number: number): Uint8Array | undefined

  /** Reads all receipts of a block with their logs. `pace` is called for each log. */
  receipts(number: number, pace?: Pace): readonly StoredReceipt[] | undefined
  /** Reads the gas used by each transaction of a block, which is much cheaper than reading its receipts. */
  gasUsed(number: number): readonly number[] | undefined
  /** Reads a block's encoded receipts. */
  receiptList(number: number): Uint8Array | undefined
  /** Reads one receipt with its logs, at a cost that does not depend on the size of its block. */
  receipt(number: number, index: number): StoredReceipt | undefined
  /** Returns the position of a transaction on the canonical chain, or undefined if it is not there. */
  transaction(hash: Hash32): { readonly number: number; readonly index: number } | undefined
  /**
   * Visits the logs of block `number` in order until `visit` returns false. `visit` must not read other logs.
   *
   * @param firstIndex the index of one of the block's logs. The logs before it may be skipped.
   */
  logs(number: number, visit: (log: StoredLog) => boolean, firstIndex?: number): void

  /** The last block whose logs are in the index. */
  readonly indexed: number
  /**
   * Visits, in order, the logs in blocks `from` to `to` that the log index finds for a search, until `visit`
   * returns false. The caller must check whether a log really matches. The range must be within
   * chainFrom..indexed, and must not cross a multiple of 128. `visit` must not read other logs.
   */
  indexedLogs(
    search: LogSearch,
    range: { readonly from: number; readonly to: number },
    visit: (number: number, log: StoredLog) => boolean,
  ): void

  /** This thread's access to the page cache, through which it can read without waiting for the disk. */
  readonly pageCache: PageCache
  /** The compression used for side-chain frames. */
  readonly compress: Compressor
  /** Reads an encoded side-chain frame (see `StoreWriter.putSide`). */
  side(key: Uint8Array): Uint8Array | undefined
  /** Ends the read transaction. The view and its states must not be used afterwards. */
  release(): void
}

/** A block with its transactions decoded. */
export interface StoredBlock {
  readonly header: Header
  readonly transactions: readonly Transaction[]
  readonly senders: readonly Address[]
  readonly ommers: readonly Header[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly extraElements?: readonly Uint8Array[]
  /** Length of the block's RLP, for `size` in eth_getBlock. */
  readonly size: number
}

/** The fields of a block other than its header and transactions. */
export interface BlockSummary extends Omit<StoredBlock, 'header' | 'transactions' | 'senders'> {
  readonly transactionCount: number
}

/** A block whose transactions are still encoded. */
export interface RawBlock extends Omit<StoredBlock, 'transactions'> {
  /** Each transaction in its canonical encoding. */
  readonly transactions: readonly Uint8Array[]
  readonly hashes: readonly Hash32[]
  /** The encoded annex of each transaction. It is present only if the block has an annex. */
  readonly annexes?: readonly Uint8Array[]
}

/** A receipt with the fields that are derived from its transaction and its position in the block. */
export interface StoredReceipt extends Receipt {
  readonly gasUsed: bigint
  /** The address of the contract that the transaction created. */
  readonly contractAddress?: Address
  /** The index of the receipt's first log within the block. */
  readonly firstLogIndex: number
}

/** A log as the raw bytes of its row, with the offsets of its fields. Valid until `visit` returns. */
export interface StoredLog {
  /** The log's index within the block. */
  readonly logIndex: number
  readonly transactionIndex: number
  readonly bytes: Uint8Array
  readonly addressAt: number
  /** The offset of the topics, which have 32 bytes each. */
  readonly topicsAt: number
  readonly topicCount: number
  readonly dataAt: number
  readonly dataTo: number
}

/** The block-level fields that all logs of a block share. */
export interface LogContext {
  readonly hash: BlockHash
  readonly number: number
  /** Unix time in seconds. */
  readonly timestamp: number
  /** How the JSON of the node's logs differs from Drover's, in a block without trusted rules. */
  readonly changes?: LogChanges | undefined
  transactionHash(index: number): Hash32 | undefined
}
