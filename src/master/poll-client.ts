/**
 * Polls the node for its safe and finalized blocks, which have no subscription. Each poll also reads the
 * head, because nodes do not announce every head (for example anvil after a reorg, or any node with a broken
 * subscription).
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { messageOf } from '#base/lib/fault.ts'
import { type BlockTime, intervalMs } from './block-time.ts'
import { isBeyondRevertDepth } from './chain/dev-node.ts'
import { isTimeout } from './client/calls.ts'
import { type ClientHead, fetchHead, fetchRef } from './client/fetch.ts'
import { recentBlocks } from './client/recent-blocks.ts'
import { isTransientClientError } from './client/transient-errors.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'
import type { StatusTracker } from './forwarding/status-tracker.ts'
import type { Stage } from './stage.ts'
import type { NodeHead, PolledChain } from './status/node-head.ts'
import type { SafeReports } from './status/safe-reports.ts'

/** Lower bound of the interval for polling the node's latest, safe and finalized blocks. */
const POLL_INTERVAL_MIN_MS = 100
/** While the head stays the same, one poll in this many also reads the safe and finalized blocks. */
const FINALITY_POLLS = 4
/** The shortest interval between two such reads for new heads. On a faster chain, two calls for each block would be wasted. */
const FINALITY_INTERVAL_MIN_MS = 400

export interface PollParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'client' | 'clock' | 'log'>
  readonly isDevNode: boolean
  readonly nodeHead: NodeHead
  readonly blockTime: BlockTime
  readonly statusSource: Pick<StatusTracker, 'changed' | 'finality'>
  readonly safeReports: SafeReports
  /**
   * Returns the master's current stage, such as `following` the node or `forwardingOnly`. Polls run from
   * `joining` on: also before the master has joined the feed, and after it has stopped proving blocks.
   */
  readonly stage: () => Stage
}

/** The state of the master when a poll began. */
interface PollStart {
  /** Counts the polls. */
  readonly index: number
  readonly atMs: number
  /** The node's latest head as `followHeads`, the loop that proves each new head, has recorded it. */
  readonly latest: BlockRef | undefined
  readonly stage: Stage
}

type Finality = Pick<PolledChain, 'safe' | 'finalized'>

/**
 * Polls the node's latest, safe and finalized blocks until the signal is aborted. It waits neither for the
 * feed nor for the execution of blocks, because gateways take their head from these polls while either is
 * stalled.
 */
export async function pollClient(parts: PollParts, signal: AbortSignal): Promise<void> {
  const { deps, isDevNode, nodeHead, statusSource, safeReports } = parts
  const { client, clock, log } = deps
  let lastFinalityPoll: PollStart | undefined
  let finality: Finality = { safe: undefined, finalized: undefined }

  for (let index = 0; !signal.aborted; index++) {
    try {
      const start = { index, atMs: clock.nowMs(), latest: nodeHead.latest, stage: parts.stage() }
      const readsFinality = isFinalityDue(start, lastFinalityPoll)
      const tags = readsFinality ? ['safe', 'finalized'] : []
      const connection = client.connection?.().id
      const [head, safe, finalized] = await Promise.all([
        fetchHead(client),
        ...tags.map((tag) => fetchRef(client, tag)),
      ])
      if (readsFinality) lastFinalityPoll = start

      // Wake `followHeads`, the loop that proves each new head, unless it is already done with this one.
      nodeHead.setPolledNumber(head?.number, start.latest)
      if (head === undefined || head.hash !== nodeHead.processed?.hash) nodeHead.changed.notify()

      // Publish the safe and finalized blocks, and report them to gateways. Skip that while the user of a dev
      // node, such as anvil, could still revert them with `evm_revert`.
      if (readsFinality && (!isDevNode || isBeyondRevertDepth(finalized, head))) {
        finality = { safe, finalized }
        if (start.stage.kind === 'following') {
          // Withhold an outdated safe block from a node that has just restarted.
          const publishedSafe = safeReports.filter(safe, client.connection?.().id, head?.number)
          start.stage.feed.publisher.setFinality(publishedSafe, finalized)
        }
        await statusSource.finality()?.observe({ head, finalized, connection })
      }

      await reportChain(parts, head, finality, start)
    } catch (error) {
      if (signal.aborted || !isTransientClientError(error)) throw error
      log.debug('cannot poll node', { reason: messageOf(error) })

      // After a timeout, wake `followHeads` so that it notices the failure: a hung node announces no heads.
      // After any other failure the node may have restarted, so have its next safe block checked as on a new
      // connection.
      if (isTimeout(error)) nodeHead.changed.notify()
      else safeReports.interrupt()
    }

    await clock.sleep(pollIntervalMs(parts), signal)
  }
}

/**
 * Returns whether a poll should also read the safe and finalized blocks. A consensus client usually moves them together
 * with the head, so they are read after a new head, and otherwise only every few polls. They are also read as soon
 * as the master has begun to follow the node, or to only forward calls.
 */
function isFinalityDue(poll: PollStart, last: PollStart | undefined): boolean {
  if (last === undefined || poll.index >= last.index + FINALITY_POLLS) return true
  if (poll.latest !== last.latest && poll.atMs >= last.atMs + FINALITY_INTERVAL_MIN_MS) return true

  const { kind } = poll.stage
  return kind !== last.stage.kind && (kind === 'following' || kind === 'forwardingOnly')
}

/**
 * Fetches the blocks that lead to a polled head and records them in the master's status. Pushes that status
 * to gateways if the head is new.
 */
async function reportChain(
  { deps, nodeHead, blockTime, statusSource }: PollParts,
  head: ClientHead | undefined,
  { safe, finalized }: Finality,
  start: PollStart,
): Promise<void> {
  if (head === undefined) return

  const blockTimeMs = blockTime.ms() ?? 0
  const before = nodeHead.polledChain?.blocks
  const blocks = await recentBlocks(deps.client, head, before)

  nodeHead.setPolledChain({ safe, finalized, blockTimeMs, blocks }, start.latest)
  if (head.hash !== before?.[0].hash) statusSource.changed()
}

/**
 * Returns the pause between polls: half the block time, but at most half the interval between the master's
 * heartbeats. Polls are that frequent even on a slow chain, because only a call reveals a hung node. By
 * default the next poll begins within 0.5 s, and the node counts as silent 1 s later.
 */
function pollIntervalMs({ options: { heartbeatMs }, blockTime }: PollParts): number {
  const halfHeartbeatMs = Math.max(POLL_INTERVAL_MIN_MS, heartbeatMs / 2)
  return Math.min(halfHeartbeatMs, intervalMs(blockTime, { minMs: POLL_INTERVAL_MIN_MS, maxMs: heartbeatMs }))
}
