/** Types that describe a store: its identity, its start block, its position in the feed and its heads. */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

/** The cluster, chain, generation and feed of a store. A store is never used with another identity. */
export interface StoreIdentity {
  readonly cluster: string
  readonly chainId: bigint
  readonly genesisHash: BlockHash
  /** The network id of the first master's node, in decimal. Undefined if the feed does not include it. */
  readonly networkId?: string
  /** The format of the trace_* methods, copied from the feed's settings. */
  readonly traceFormat?: TraceFormat
  readonly generation: number
  /** The identity of the feed's log (see `RecordLog.identity`). */
  readonly feed: string
  /**
   * The genesis `config` as JSON text, if the store started at a block of a running node. Otherwise the
   * config comes from the genesis file.
   */
  readonly chainConfig?: string
  /**
   * The only part of the chain that the store holds: the `state`, or the `index`, which means transactions,
   * receipts and logs. Undefined if it holds both.
   */
  readonly holds?: 'state' | 'index'
}

/**
 * The first block of a store that starts in the middle of a chain. The store does not receive that block's
 * state, so a key that no block has changed since is *missing* (its value is unknown), and not *absent*
 * (known to be empty).
 */
export interface StoreStartBlock {
  readonly header: Header
  /** Hashes of the preceding blocks in ascending order, 32 bytes each. */
  readonly hashesBelow: Uint8Array
  /**
   * The point from which to read the feed. It is present if the store also starts in the middle of a feed.
   */
  readonly joined?: FeedCursor
}

/** A hard fork that a master has announced on the feed. */
export interface StoredFork extends ScheduledFork {
  /** The reporting master's id. Empty for a fork that is already active. */
  readonly by: string
}

/** Everything a store needs to resume reading its feed at one position. */
export interface FeedCursor {
  /** The position of the next record to read. */
  readonly position: number
  /** The encoded state of the fork-choice machine before that record. */
  readonly machine: Uint8Array
  readonly finality: Pick<Heads, 'safe' | 'finalized'>
  /** The verified block (see `Heads`). The default is the start block. */
  readonly verified?: BlockRef
  /**
   * Set if the master had no trusted rules for the start block: none that were known to execute it correctly.
   */
  readonly isWithoutRules?: boolean
  /** The store's encoded row of forks that masters have reported. */
  readonly forks?: Uint8Array
  /** All rows of the side-chain table, which holds non-canonical frames and the parts of incomplete ones. */
  readonly side: readonly Row[]
}

/** The tagged blocks of a store's canonical chain. */
export interface Heads {
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
  /**
   * The highest block such that it and all blocks below it, down to the store's start block, are proven at
   * least at the level that the cluster requires.
   */
  readonly verified: BlockRef
}
