/**
 * The interface of a source, which determines where a master gets the state to execute blocks on. `execute`
 * is the master's own store: one that starts at genesis, or the local store of an attached master. `witness`, `bal`,
 * `proofs` and `trace` fetch the state that each block reads from the execution client. The rest of the master is
 * the same for all sources.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Block, Source as FrameSource } from '#chain/block/frame.ts'
import type { Generation } from '#feed/records/records.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ExecutionResult, ExecutorClient, ExecutionInput } from '#master/execute/messages.ts'
import type { FromFeedDeps } from '#master/feed/from-feed.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { RulesTracker } from './chain-config.ts'
import type { ChangeSource } from './changes/change-source.ts'
import type { LocalStoreDeps } from './local-store.ts'
import type { StateRetention } from './state-retention.ts'

/** How a stateless master fetches the parent state that a block reads. */
export interface StateStrategy extends Pick<ChainSource, 'fetch' | 'execute'> {
  source(): Exclude<FrameSource, 'file'>
}

export interface Source {
  /**
   * Identifies the client's chain and checks that this source can follow it.
   *
   * @throws Fault master/foreign-client, master/no-state, master/no-chain-config, and the errors of
   *   ExecutionClient.call
   */
  identify(client: ExecutionClient): Promise<ChainSource>
}

/** A source bound to the chain of one execution client. */
export interface ChainSource {
  readonly chainId: bigint
  readonly profile: ProfileTracker
  /** Returns the current source of its frames, for operators. */
  source(): FrameSource
  /**
   * Builds the generation record of a new feed. A rebase after a gap uses the same start block.
   *
   * @param proposed start blocks that masters have proposed for that gap
   * @throws the errors of ExecutionClient.call
   */
  newFeed(proposed?: readonly BlockHash[]): Promise<Generation>
  /**
   * Checks that this source can continue a feed that another master or an earlier run created.
   *
   * @throws Fault master/foreign-generation, and the errors of ExecutionClient.call
   */
  accept(feed: Generation): Promise<void>
  /** Returns the tracker of the chain's rules. Call it only after `open`. */
  rules(): RulesTracker
  /** Opens or reopens the executor and returns its head. The feed has all blocks up to that head. */
  open(feed: OpenFeed, executor: ExecutorClient): Promise<BlockRef>
  /**
   * Fetches a block with everything needed to execute it.
   *
   * @param known the block, if the caller already has it.
   * @returns undefined if the client does not have the block, or `gap` if it has pruned the parent state
   * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
   */
  fetch(hash: BlockHash, known?: Block): Promise<ExecutionInput | 'gap' | undefined>
  /**
   * Executes and verifies a fetched block. If that needs more state, it may return `gap` or throw, like
   * `fetch`.
   */
  execute(fetched: ExecutionInput, executor: ExecutorClient): Promise<ExecutionResult | 'gap'>
  /** Creates the sources of state changes for blocks that are not executed, in the order of preference. */
  changeSources(signal: AbortSignal): readonly ChangeSource[]
  /** Undefined for a master with `--genesis`, whose feed cannot skip a gap. */
  readonly retention?: Pick<StateRetention, 'gapIfPruned'>
  /**
   * Advances the executor along the cluster's chain up to `upTo` without executing blocks, and returns its
   * head.
   */
  applyFromFeed(
    own: BlockRef,
    upTo: number,
    feed: OpenFeed & FromFeedDeps,
    signal: AbortSignal,
  ): Promise<BlockRef>
  /** Looks after the local store until the signal is aborted, if the master may have one. Call it after `open`. */
  keepLocalStore?(deps: Omit<LocalStoreDeps, 'hasFallback'>, signal: AbortSignal): Promise<void>
}

export interface OpenFeed {
  readonly identity: StoreIdentity
  readonly readBack: ReadBack
}
