/**
 * The served head in a gateway's main thread, which chooses it. A standalone gateway serves the head that its replicas
 * have, or else a node's (`standalone-head.ts`). The gateways of a group serve the head that their coordinator leases
 * to them (`group/`). This file has what the two share.
 */
import type { Logger } from '#base/io/logger.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type DecidedHead, isNodeHead, sameHead } from '#ethereum/chain/block/decided-head.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { DurableHead } from './durable-head.ts'
import type { FeedViewDeps } from './feed-view.ts'
import { FinalityCheck, type FinalityCheckDeps } from './finality-check.ts'
import type { HeadTracker } from './head.ts'
import type { FollowNode, FollowPolicy, NodesView, ReplicasView } from './machine/follow-node.ts'
import { type Entry, groupsOf } from './machine/streams.ts'
import type { HeadState } from './head-state.ts'

/** Chooses the served head. */
export interface HeadChooser extends HeadTracker {
  /** Returns what the workers bind requests by. */
  state(): HeadState
  /** Requests a read lease, unless the current one covers a request that arrived at this time. */
  requestLease?(arrivedMs: number): void
}

/**
 * The masters' reports on their nodes. `feed` names the feed that the masters read, to which the position in
 * `read` refers.
 */
export type NodeReports = NodesView & { readonly feed: string | undefined }

export interface HeadDeps extends FeedViewDeps, FinalityCheckDeps {
  /** When the served head may come from a node instead of the replicas (`--follow-node`). */
  readonly followNode: FollowPolicy
  /** Saves each head on disk. Undefined if the gateway has no directory to write to. */
  readonly durableHead?: DurableHead | undefined
  /** Returns the masters' reports, given the served feed. */
  readonly nodes: (feed?: string) => NodeReports
  /** Returns how many calls would be in flight at a node if it served this gateway's recent requests. */
  readonly load: () => number
  /** Called with each new served head. */
  readonly moved: (head: DecidedHead) => void
  /** Publishes `HeadChooser.state` to the workers before it returns. It is called whenever that may have changed. */
  readonly publish: () => void
}

/** Holds the served head and its holders, and reports when the head changes. */
export class ChosenHead<H extends DecidedHead = DecidedHead> {
  head: H | undefined
  holders: readonly string[] = []
  readonly finality: FinalityCheck

  readonly #deps: HeadDeps
  /** True once replicas have served the newest block of the nodes. */
  #wasCurrent = false

  constructor(deps: HeadDeps) {
    this.finality = new FinalityCheck(deps)
    this.#deps = deps
  }

  /**
   * Updates the head and its holders, and returns whether either changed. It is called after each status
   * report of a replica, and most of those change nothing.
   */
  set(head: H, streams: readonly Entry[]): boolean {
    const { metrics, log, moved } = this.#deps
    const before = this.head
    const holders = streams.map(([address]) => address)
    if (head === before && areEqual(holders, this.holders)) return false

    // If none of the previous holders remains, the new ones may follow another chain. Have `finality` verify
    // that their chain contains the finalized block that was served.
    if (before && !holders.some((one) => this.holders.includes(one))) this.finality.expect(before)

    this.head = head
    this.holders = holders
    metrics.routableReplicas.set(groupsOf(streams).size)
    if (before !== undefined && sameHead(head, before)) return true

    countMove(metrics, log, before?.head, head.head)
    moved(head)
    this.finality.check(head, holders[0])
    return true
  }

  /** Updates the condition for a head that the feed has lost. A node head has a condition of its own. */
  reportLoss(isLost: boolean): void {
    this.#deps.conditions.set('feed/truncated', isLost && !isNodeHead(this.head), {
      block: this.head?.head.number,
    })
  }

  /**
   * Updates two conditions. `gateway/following-node` is set while a node head is served that no replica has.
   * `gateway/head-held` is set while the head should have followed a node, but `--follow-node` forbids that,
   * either always or at the current load.
   */
  reportSource(follow: FollowNode, { load, isDisputed }: ReplicasView): void {
    const { conditions, followNode } = this.#deps
    const { head, holders } = this
    const fields = { block: head?.head.number }

    // Note when replicas first serve a head beyond which no available node has a block.
    this.#wasCurrent ||=
      head !== undefined && holders.length > 0 && follow.isPossible() && !follow.hasLater(head)

    // Until the replicas have first caught up, following the node is expected: when a whole cluster starts,
    // the node is ahead of them.
    const isFollowing = isNodeHead(head) && holders.length === 0
    if (isFollowing && !this.#wasCurrent) conditions.expect('gateway/following-node', fields)
    else conditions.set('gateway/following-node', isFollowing, fields)

    // Do not blame `--follow-node` while members claim different heads for one feed position (`isDisputed`).
    const isForbidden = followNode === 'never' || (followNode === 'auto' && load > follow.loadMax())
    const isHeld = isForbidden && head !== undefined && !isDisputed && follow.isOverdue(head)

    conditions.set(
      'gateway/head-held',
      isHeld,
      isHeld ? { followNode, load: Math.ceil(load), loadMax: follow.loadMax() } : {},
    )
  }
}

function areEqual(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((address, i) => address === b[i])
}

/** Updates the metrics for a new head, and logs a move to a lower block. */
function countMove(metrics: GatewayMetrics, log: Logger, from: BlockRef | undefined, to: BlockRef): void {
  metrics.headUpdates.add(1)
  metrics.head.set(to.number)
  if (from === undefined || to.number >= from.number) return

  metrics.headRollbacks.add(1)
  log.warn('served head moved to a lower block: reorg to a shorter branch after the hold-back period', {
    from: from.number,
    to: to.number,
  })
}
