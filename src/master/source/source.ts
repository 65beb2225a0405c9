/**
 * How a master gets the state that it executes blocks on. `execute` has a store of its own that begins at the
 * genesis. `witness`, `bal`, `proofs` and `trace` have no store, and take from their client the state that
 * each block reads. Everything else in a master is the same for all sources.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Source as FrameSource } from '#chain/block/frame.ts'
import type { Generation } from '#feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { Executed, ExecutorDoor, ToExecute } from '#master/execute/messages.ts'
import type { FromFeedParts } from '#master/feed/from-feed.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { FollowedRules } from './chain-config.ts'

/** How a master without a store gets the parent state that a block reads. */
export interface Way extends Pick<KnownChain, 'fetch' | 'execute'> {
  readonly source: Extract<FrameSource, 'witness' | 'bal' | 'proofs' | 'trace'>
}

export interface Source {
  /** Learns the client's chain, and makes sure that this source can follow it.
   *  @throws Fault master/foreign-client, master/no-state, master/no-chain-config, and those of ExecutionClient.call */
  identify(client: ExecutionClient): Promise<KnownChain>
}

/** The chain of a client, as its source follows it. */
export interface KnownChain {
  readonly chainId: bigint
  /** web3_clientVersion. */
  readonly version: string
  /** The source of its frames, for operators. */
  readonly source: FrameSource
  /**
   * The first record of a new feed. A feed that continues after a gap has the same base.
   * @param proposed bases that masters have named for that gap
   * @throws those of ExecutionClient.call
   */
  newFeed(proposed?: readonly BlockHash[]): Promise<Generation>
  /**
   * Checks that this source can continue with a feed that another master began, or an earlier run.
   * @throws Fault master/foreign-generation, and those of ExecutionClient.call
   */
  accept(feed: Generation): Promise<void>
  /** To be called once the feed is open. */
  rules(): FollowedRules
  /** Opens the executor on the feed, the first time or again, and gives its head. The feed has all blocks up to there. */
  open(feed: OpenFeed, executor: ExecutorDoor): Promise<BlockRef>
  /**
   * A block with all that its execution needs. Undefined if the client does not have it (any more), `gap` if
   * the client no longer has the state before it.
   * @throws Fault master/client-garbled, and those of ExecutionClient.call
   */
  fetch(hash: BlockHash): Promise<ToExecute | 'gap' | undefined>
  /** Proves a fetched block. If that needs more state, it may return `gap` or throw, like `fetch`. */
  execute(fetched: ToExecute, executor: ExecutorDoor): Promise<Executed | 'gap'>
  /** Brings the executor forward on the cluster's chain, up to number `upTo`, without executing; gives its head. */
  takeFromFeed(
    own: BlockRef,
    upTo: number,
    feed: OpenFeed & FromFeedParts,
    signal: AbortSignal,
  ): Promise<BlockRef>
}

export interface OpenFeed {
  readonly identity: StoreIdentity
  readonly readBack: ReadBack
}
