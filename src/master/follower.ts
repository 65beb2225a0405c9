/**
 * The path of a block through a master. For each new head of the node (`loops.ts`), the walker fetches the branch, the
 * prover proves each block, and the publisher appends it to the feed. Blocks that no source proves are a gap.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { BlockTime } from './block-time.ts'
import { ChainWalker } from './chain-walker.ts'
import type { StatusTracker } from './forwarding/status-tracker.ts'
import { followHeads } from './loops.ts'
import { crossGaps } from './gaps/cross-gap.ts'
import { Healer } from './gaps/healer.ts'
import type { JoinedFeed } from './publish/join-cluster.ts'
import type { Session } from './session/session.ts'
import type { ChainSource } from './chain/chain-source.ts'
import type { Backlog } from './prove/witness-prefetcher.ts'
import type { WatchedNode } from './watch-node.ts'

interface Parts extends WatchedNode, JoinedFeed {
  readonly statusSource: StatusTracker
  readonly blockTime: BlockTime
}

/** Proves and publishes the node's blocks from the feed's head on, until the signal is aborted. */
export async function followNode(
  session: Session,
  parts: Parts,
  scope: Scope,
  signal: AbortSignal,
): Promise<void> {
  const { options, deps, announced } = session
  const { chain, client, prover, readBack, identity, publisher, localHead, statusSource, blockTime } = parts
  // Other masters have proven these blocks.
  const fromFeed = async (own: BlockRef, upTo: number): Promise<BlockRef> => {
    const blocks = readBack.canonical().filter(({ number }) => number > own.number && number <= upTo)
    if (blocks.length === 0) return own
    if (blocks.some(({ hash }) => readBack.firstFrame(hash)?.level === 'healed')) prover.onSkip(own.number)
    const head = await chain.open(readBack, deps.executor, upTo)
    deps.metrics.blocksImported.add(Math.max(0, head.number - own.number))
    return head
  }
  deps.log.info('following', {
    cluster: identity.cluster,
    client: chain.profile.now().version,
    head: describeBlock(localHead),
  })
  const walker = new ChainWalker(localHead, {
    ...deps,
    client,
    announced,
    canSkip: readBack.base().startBlock !== undefined,
    onReorg: (dropped) => chain.profile.observeReorg(dropped),
    onProving: (head) => publisher.expectFrame(head),
    onFrame: (frame, role) => publisher.frame(frame, role),
    onHead: (head) => publisher.head(head),
    fetch: (hash) => prover.fetch(hash),
    // Fork choice refuses an ordinary frame on a block that may be in a gap.
    execute: async (fetched) =>
      fetched.header.number - 1 > readBack.healingTo() ? prover.prove(fetched) : 'gap',
    hasSource: (hash) => prover.hasSource(hash),
    fromFeed,
  })
  session.provenHead = () => walker.head()
  session.onFinality = (safe, finalized) => publisher.setFinality(safe, finalized)
  scope.defer(statusSource.onChange(() => chain.prefetcher?.wake()))
  scope.spawn('prefetch witnesses', async (until) =>
    chain.prefetcher?.run(() => backlogOf(session, chain), until),
  )
  const gapDeps = {
    ...deps,
    readBack,
    client,
    chain,
    publisher,
    onSkip: (after: number) => prover.onSkip(after),
  }
  const createHealer = () => new Healer(gapDeps, options.healLeavesMax)
  const gapWalker = crossGaps(walker, { ...gapDeps, createHealer }, options)
  session.isHealing = gapWalker.isHealing
  await followHeads(session, gapWalker, blockTime, signal)
}

function backlogOf(session: Session, chain: ChainSource): Backlog {
  const { witness } = chain.profile.now()
  const usesWitnesses = session.source?.() === 'witness' && chain.rules().now().config.noRules === undefined
  return {
    proven: session.provenHead?.().number ?? 0,
    published: session.clusterHead() ?? 0,
    head: session.polledChain?.blocks[0].number ?? 0,
    method: usesWitnesses && 'method' in witness ? witness.method : undefined,
  }
}
