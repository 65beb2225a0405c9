/** The identity of a store, its first block, and its heads. */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import type { Row } from '#io/storage/key-value.ts'
import type { ToldFork } from '#chain/fork/rules.ts'

/** The cluster, chain, generation and feed of a store. A store is never used with another identity. */
export interface StoreIdentity {
  readonly cluster: string
  readonly chainId: bigint
  readonly genesisHash: BlockHash
  /** Of the first master's client, in decimal. Undefined where the feed does not say it. */
  readonly networkId?: string
  readonly generation: number
  /** Identity of the log (see RecordLog.identity). */
  readonly feed: string
  /**
   * `config` of the chain's genesis as JSON text, where the store began at a living client's block. Else the
   * genesis file has it.
   */
  readonly chainConfig?: string
  /** Present where the store holds only this part of the chain. */
  readonly holds?: 'state' | 'index'
}

/**
 * The first block of a store that begins in the middle of a chain. It was not given the state of that block,
 * so a key that no block has changed since is missing, not absent.
 */
export interface LivingStart {
  readonly header: Header
  /** Hashes of the blocks below in ascending order, n × 32. */
  readonly hashesBelow: Uint8Array
  /** Present where the store begins in the middle of a feed, too. */
  readonly joined?: FeedPlace
}

/** A fork that a master has told. */
export interface StoredFork extends ToldFork {
  /** The master's id. Empty for a fork that the chain has passed. */
  readonly by: string
}

/** What a store knows of its feed at one position. */
export interface FeedPlace {
  /** The next one to read. */
  readonly position: number
  readonly machine: Uint8Array
  readonly marks: Pick<Heads, 'safe' | 'finalized'>
  /** The store's row of the forks that masters have told. */
  readonly forks?: Uint8Array
  /** All rows of side frames. */
  readonly side: readonly Row[]
}

export interface Heads {
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
  /**
   * The highest block such that it and all blocks below it, down to the base, are proven at the cluster's
   * level or above.
   */
  readonly verified: BlockRef
}
