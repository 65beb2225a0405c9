/**
 * The stages that a master passes through as it starts, and the parts that exist in each. Only `master.ts`
 * changes the stage, and its header says when. A stage is internal, unlike the phase, such as `serving`,
 * which a master reports to the cluster.
 */
import type { Follower } from './follower.ts'
import type { ProverName } from './prove/prover.ts'
import type { JoinedFeed } from './publish/join-cluster.ts'
import type { CheckpointJoin } from './publish/join-from-checkpoint.ts'
import type { WatchedNode } from './watch-node.ts'

export type Stage = Connecting | Identified | Joining | Joined | Following | ForwardingOnly

/** The master is waiting for its node to respond and to identify its chain. */
interface Connecting {
  readonly kind: 'connecting'
}

/** The master knows the node's chain, and is asking the node for its settings. */
interface Identified {
  readonly kind: 'identified'
  readonly node: WatchedNode
}

/**
 * The master is reading the feed. If that takes long, it serves gateways meanwhile from its checkpoint, the
 * saved copy of what its previous run has read.
 */
interface Joining {
  readonly kind: 'joining'
  readonly node: WatchedNode
  readonly checkpoint: CheckpointJoin
}

/** The master is a member of the cluster, and can send heartbeats. */
interface Joined {
  readonly kind: 'joined'
  readonly node: WatchedNode
  readonly checkpoint: CheckpointJoin
  readonly feed: JoinedFeed
}

/** The master proves and publishes the node's blocks, which is the work of its `follower`. */
interface Following {
  readonly kind: 'following'
  readonly node: WatchedNode
  readonly checkpoint: CheckpointJoin
  readonly feed: JoinedFeed
  readonly follower: Follower
}

/**
 * Proving or publishing has failed, and the master only forwards calls until it exits. If it had a feed and a
 * follower, they have stopped, but the status still reports their last rules and proven head.
 */
interface ForwardingOnly {
  readonly kind: 'forwardingOnly'
  readonly node: WatchedNode
  readonly checkpoint: CheckpointJoin
  readonly feed: JoinedFeed | undefined
  readonly follower: Follower | undefined
}

/** Returns whether the master writes to the feed in this stage. */
export function isPublishing(stage: Stage): stage is Joined | Following {
  return stage.kind === 'joined' || stage.kind === 'following'
}

/** Returns the node, or undefined before it is identified. */
export function nodeOf(stage: Stage): WatchedNode | undefined {
  return 'node' in stage ? stage.node : undefined
}

/** Returns the means to join from the checkpoint, or undefined before the master has begun to join. */
export function checkpointOf(stage: Stage): CheckpointJoin | undefined {
  return 'checkpoint' in stage ? stage.checkpoint : undefined
}

/** Returns the feed, even if it has been closed since, or undefined if the master has not joined it. */
export function feedOf(stage: Stage): JoinedFeed | undefined {
  return 'feed' in stage ? stage.feed : undefined
}

/** Returns the follower, even if it has stopped since, or undefined if the master has not begun to follow. */
export function followerOf(stage: Stage): Follower | undefined {
  return 'follower' in stage ? stage.follower : undefined
}

/** Returns the number of the cluster's head, or undefined if the feed has none or the master is not publishing. */
export function clusterHeadOf(stage: Stage): number | undefined {
  return isPublishing(stage) ? stage.feed.readBack.heads()?.head.number : undefined
}

/**
 * Returns how the next block is likely to be proven, such as `witness`, or undefined before the node is
 * identified.
 */
export function proofSourceOf(stage: Stage): ProverName | undefined {
  return nodeOf(stage)?.prover.source(followerOf(stage)?.provenHead())
}
