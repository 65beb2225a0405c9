/**
 * The path of a block through a master. For each new head of the node (`follow-heads.ts`), the *walker*
 * fetches the blocks that lead to it, the *prover* proves each of them, and the *publisher* appends their
 * frames to the feed. Blocks whose state the node has pruned, and that cannot be proven in another way, are a
 * gap.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { BlockTime } from './block-time.ts'
import { ChainWalker, type Walker } from './chain-walker.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'
import { followHeads } from './follow-heads.ts'
import type { StatusTracker } from './forwarding/status-tracker.ts'
import { crossGaps } from './gaps/cross-gap.ts'
import { Healer } from './gaps/healer.ts'
import type { MasterConditions } from './metrics.ts'
import type { Backlog } from './prove/witness-prefetcher.ts'
import type { JoinedFeed } from './publish/join-cluster.ts'
import type { NodeHead } from './status/node-head.ts'
import type { RecentBlocks } from './status/recent-blocks.ts'
import type { ReportedState } from './status/reported-state.ts'
import type { WatchedNode } from './watch-node.ts'

export interface Follower {
  /** Proves and publishes the node's blocks from the feed's head on, until the signal is aborted. */
  run(signal: AbortSignal): Promise<void>
  /** Returns the walker's head: the last block that this master has proven, or has taken from the feed. */
  provenHead(): BlockRef
  /** Returns whether this master is trying to heal a gap. */
  isHealing(): boolean
}

interface FollowerParts {
  readonly options: FollowerOptions
  readonly deps: FollowerDeps
  readonly node: WatchedNode
  readonly feed: JoinedFeed
  readonly nodeHead: NodeHead
  readonly reported: ReportedState
  readonly conditions: MasterConditions
  readonly recentBlocks: RecentBlocks
  readonly blockTime: BlockTime
  readonly statusSource: StatusTracker
}

/** Connects the walker, the prover and the publisher, and starts to prefetch witnesses in the scope. */
export function createFollower(parts: FollowerParts, scope: Scope): Follower {
  const { deps, node, feed, nodeHead, reported, conditions, recentBlocks, blockTime, statusSource } = parts
  const { chain, settings } = node
  const { profile } = chain
  deps.log.info('following', {
    cluster: feed.identity.cluster,
    client: profile.now().version,
    head: describeBlock(feed.localHead),
  })

  const chainWalker = createWalker(parts)
  scope.defer(statusSource.onChange(() => chain.prefetcher?.wake()))
  scope.spawn('prefetch witnesses', async (until) =>
    chain.prefetcher?.run(() => backlogOf(parts, chainWalker.head()), until),
  )

  const walker = withGapCrossing(parts, chainWalker)
  const statusChanged = (): void => statusSource.changed()
  return {
    async run(signal) {
      await followHeads(
        {
          deps,
          walker,
          profile,
          settings,
          nodeHead,
          reported,
          conditions,
          recentBlocks,
          blockTime,
          statusChanged,
        },
        signal,
      )
    },
    provenHead: () => chainWalker.head(),
    isHealing: walker.isHealing,
  }
}

/** Creates the walker, which passes each block of the node's branch to the prover, and its frame to the publisher. */
function createWalker({ deps, node, feed, nodeHead }: FollowerParts): Walker {
  const { chain, client, prover } = node
  const { readBack, publisher, localHead } = feed

  /**
   * Moves the master's head from `own` along the blocks that other masters have proven, up to `upTo`, and
   * returns it. `readBack` is this master's view of the feed.
   */
  const fromFeed = async (own: BlockRef, upTo: number): Promise<BlockRef> => {
    const blocks = readBack.canonical().filter(({ number }) => number > own.number && number <= upTo)
    if (blocks.length === 0) return own

    // If the feed has crossed a gap, tell the prover. A skipped block that it has failed to prove then counts
    // as evidence that its rules are wrong.
    const crossesGap = blocks.some(({ hash }) => readBack.firstFrame(hash)?.level === 'healed')
    if (crossesGap) prover.onSkip(own.number)

    const head = await chain.open(readBack, deps.executor, upTo)
    deps.metrics.blocksImported.add(Math.max(0, head.number - own.number))
    return head
  }

  return new ChainWalker(localHead, {
    ...deps,
    client,
    announced: nodeHead.announced,
    // Only the feed of an attached cluster may continue at a newer block after a gap.
    canSkip: readBack.base().startBlock !== undefined,
    onReorg: (dropped) => chain.profile.observeReorg(dropped),
    onProving: (head) => publisher.expectFrame(head),
    onFrame: (frame, role) => publisher.frame(frame, role),
    onHead: (head) => publisher.head(head),
    fetch: (hash) => prover.fetch(hash),
    // Do not prove a block whose parent is at or below the feed's last healing frame, because the feed lacks
    // that parent's state, and its readers would refuse the block's frame.
    execute: async (fetched) =>
      fetched.header.number - 1 > readBack.healingTo() ? prover.prove(fetched) : 'gap',
    hasSource: (hash) => prover.hasSource(hash),
    fromFeed,
  })
}

/** Wraps the walker in one that also gets past gaps, by healing them or by continuing at a newer block. */
function withGapCrossing({ options, deps, node, feed }: FollowerParts, walker: Walker) {
  const { chain, client, prover } = node
  const { readBack, publisher } = feed
  const onSkip = (after: number) => prover.onSkip(after)

  const createHealer = () =>
    new Healer({ ...deps, client, chain, readBack, publisher, onSkip }, options.healLeavesMax)
  const takeGapTimeout = () => prover.takeGapTimeout()
  return crossGaps(
    walker,
    { ...deps, client, chain, readBack, publisher, onSkip, createHealer, takeGapTimeout },
    options,
  )
}

/**
 * Returns how far this master is behind its node and the feed, as the numbers of its own head, the feed's and
 * the node's. If it proves blocks with witnesses and has a rule set, the result also names the node's method
 * that returns them.
 */
function backlogOf({ node, feed, nodeHead }: FollowerParts, provenHead: BlockRef): Backlog {
  const { chain, prover } = node
  const { witness } = chain.profile.now()
  const usesWitnesses =
    prover.source(provenHead) === 'witness' && chain.rules().now().config.noRules === undefined

  return {
    proven: provenHead.number,
    published: feed.readBack.heads()?.head.number ?? 0,
    head: nodeHead.polledChain?.blocks[0].number ?? 0,
    method: usesWitnesses && 'method' in witness ? witness.method : undefined,
  }
}
