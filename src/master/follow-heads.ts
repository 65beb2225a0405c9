/**
 * The loop that follows the node. It takes one head at a time, always the node's newest, and has the chain
 * *walker* prove and publish the blocks that lead to it. A head is *processed* once it needs no further
 * attempt.
 *
 * The outcome decides the master's *phase*, which it reports to the other masters. That is `serving` if the
 * walker has reached the head, so that this master can lead the cluster, and otherwise `syncing`.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { createProblemLog, type ProblemLog } from '#base/io/logger.ts'
import type { BlockTime } from './block-time.ts'
import type { AdvanceResult } from './chain-walker.ts'
import type { ExecutionClient } from './client/client.ts'
import { type ClientHead, fetchHead } from './client/fetch.ts'
import { retryingClient } from './client/retrying-client.ts'
import { isRefusal, isTransientClientError } from './client/transient-errors.ts'
import type { FollowerDeps } from './deps.ts'
import type { GapWalker } from './gaps/cross-gap.ts'
import { FOLLOW_FAILURE_TIMEOUT_MS } from './limits.ts'
import type { MasterConditions } from './metrics.ts'
import type { SettingsTracker } from './profile/settings-tracker.ts'
import type { ProfileTracker } from './profile/tracker.ts'
import type { NodeHead } from './status/node-head.ts'
import type { RecentBlocks } from './status/recent-blocks.ts'
import type { ReportedState } from './status/reported-state.ts'

/**
 * Delays between attempts that make no progress. The first retry is not delayed, because most failures are
 * due to a reorg.
 */
const RETRY = { minMs: 100, maxMs: 5_000 }

export interface FollowHeadsParts {
  readonly deps: Pick<FollowerDeps, 'client' | 'clock' | 'log' | 'metrics'>
  readonly walker: Omit<GapWalker, 'isHealing'>
  readonly profile: Pick<ProfileTracker, 'isSufficient'>
  readonly settings: SettingsTracker | undefined
  readonly nodeHead: NodeHead
  readonly reported: ReportedState
  readonly conditions: MasterConditions
  readonly recentBlocks: RecentBlocks
  readonly blockTime: BlockTime
  /** Pushes the master's status to gateways immediately. */
  readonly statusChanged: () => void
}

/**
 * Advances the master's chain to each new head of the node and updates its phase, until the signal is
 * aborted.
 *
 * Attempts that make no progress back off. If the node has rejected a call, the next attempt waits whatever
 * the head is. If the walker is stuck at a block, higher heads wait too, because they usually descend from
 * that block. If the node has only left a branch, a different head is attempted at once.
 */
export function followHeads(parts: FollowHeadsParts, signal: AbortSignal): Promise<void> {
  return new HeadLoop(parts).run(signal)
}

class HeadLoop {
  readonly #parts: FollowHeadsParts
  readonly #problem: ProblemLog
  readonly #retries: RetrySchedule

  /** The head that was fetched last. */
  #target: BlockRef | undefined
  /** The times of the first and the last of the consecutive failed attempts, if the last attempt failed. */
  #failing: { readonly sinceMs: number; readonly lastMs: number } | undefined

  constructor(parts: FollowHeadsParts) {
    this.#parts = parts
    this.#problem = createProblemLog(parts.deps.log, {
      message: 'cannot follow new head of node; retrying',
      resolved: 'following heads of node again',
    })
    this.#retries = new RetrySchedule(parts.walker, parts.deps.clock)
  }

  async run(signal: AbortSignal): Promise<void> {
    const { deps, walker, nodeHead } = this.#parts
    const client = retryingClient(deps.client, deps.clock)

    for (;;) {
      await nodeHead.changed.wait(signal)
      if (signal.aborted) return

      // Assume that this attempt ends the series of failures. `#onFailure` continues the series if it does not.
      const failingBefore = this.#failing
      const failingSinceMs = this.#failingSinceMs()
      this.#failing = undefined

      try {
        const latest = await nodeHead.announced.observe(() => fetchHead(client))
        if (latest === undefined) throw new Fault('master/client-error', 'the node returned no latest block')
        this.#target = latest
        if (nodeHead.isProcessed(latest)) continue

        this.#onNewHead(latest)
        if (!this.#retries.isDue(latest)) {
          this.#failing = failingBefore
          continue // the next poll wakes this loop again
        }

        const outcome = await walker
          .advance(latest, signal)
          .catch((error) => leftIfReorged(error, latest, client))
        this.#onOutcome(latest, outcome, failingSinceMs)
      } catch (error) {
        if (signal.aborted) return
        if (!isTransientClientError(error)) throw error

        if (faultCode(error) === 'master/client-bad-response') this.#onUndecodableBlock(error)
        else this.#onNodeError(error, failingSinceMs)
      }
    }
  }

  /** Records and reports a head that has not been processed yet. */
  #onNewHead(head: ClientHead): void {
    const { deps, profile, settings, nodeHead, conditions, recentBlocks, blockTime, statusChanged } =
      this.#parts
    const { clock, metrics } = deps

    blockTime.recordHead(clock.nowMs(), head)
    metrics.clientHead.set(head.number)
    nodeHead.setLatest(head, Math.floor(clock.wallMs()))
    settings?.onHead(head)
    recentBlocks.onHead(head, clock.wallMs())
    statusChanged()

    // Leave the phase `serving` if the node lacks the methods that the master needs to prove blocks. Still
    // attempt the block, because a change source may prove it.
    if (conditions.has('master/client-unsupported') && !profile.isSufficient()) this.#stopServing()
  }

  /**
   * Updates the retries, the conditions and the phase after an attempt to advance to `head`. Unless the
   * walker has `reached` it, the outcome says why not:
   * - `left`: the node no longer has that branch.
   * - `gap`: the node no longer has the next block, or its parent's state.
   * - `rejected`: a block is invalid, or cannot be proven.
   * - `tooDeep`: the branch forks below the oldest block that can be undone.
   */
  #onOutcome(head: BlockRef, outcome: AdvanceResult, failingSinceMs: number | undefined): void {
    const { walker, nodeHead, reported, conditions } = this.#parts

    conditions.set('master/reorg-too-deep', outcome === 'tooDeep' || walker.isForkTooDeep())
    if (outcome === 'reached') this.#retries.succeeded()
    else this.#retries.failed(head, outcome === 'left' ? 'same head' : 'higher heads')

    if (outcome === 'left') {
      // The node no longer has that branch. Count a failure although the cause is usually a reorg, because a
      // node that syncs from scratch has this outcome for hours.
      this.#onFailure(failingSinceMs)
      return
    }
    if (outcome === 'gap') {
      reported.setPhase('syncing') // so that no other master waits for this one
      return
    }

    // Leave a rejected block unprocessed, so that it is retried even if no head follows it.
    if (outcome === 'rejected') nodeHead.forgetProcessed()
    else nodeHead.markProcessed(head)

    this.#problem.resolved()
    if (outcome === 'reached') reported.setStopped(undefined)
    conditions.set('master/block-rejected', outcome === 'rejected')
    reported.setPhase(outcome === 'reached' ? 'serving' : 'syncing')
  }

  /**
   * Rejects the head and waits for another, because retrying cannot fix a block that does not decode. For example,
   * anvil's impersonated transactions have no signature.
   */
  #onUndecodableBlock(error: unknown): void {
    const { deps, nodeHead, reported, conditions } = this.#parts

    deps.log.error('cannot decode block from node', { reason: messageOf(error) })
    deps.metrics.blocksRejected.add(1)
    conditions.set('master/block-rejected', true)

    if (this.#target !== undefined) nodeHead.markProcessed(this.#target)
    this.#retries.failed(this.#target, 'higher heads')
    reported.setPhase('syncing')
  }

  #onNodeError(error: unknown, failingSinceMs: number | undefined): void {
    this.#problem.report({ reason: messageOf(error) })
    if (isRefusal(error)) this.#retries.failed(this.#target, 'any head')
    this.#onFailure(failingSinceMs)
  }

  /** Records a failed attempt, and stops serving once attempts have failed for `FOLLOW_FAILURE_TIMEOUT_MS`. */
  #onFailure(sinceMs: number | undefined): void {
    const { clock } = this.#parts.deps
    this.#failing = { sinceMs: sinceMs ?? clock.nowMs(), lastMs: clock.nowMs() }
    if (this.#failing.lastMs - this.#failing.sinceMs >= FOLLOW_FAILURE_TIMEOUT_MS) this.#stopServing()
  }

  /**
   * Returns when the current series of failures began, or undefined if there is none. An old failure does not count,
   * because on a quiet chain no attempt may have followed it.
   */
  #failingSinceMs(): number | undefined {
    if (this.#failing === undefined) return undefined

    const isRecent = this.#parts.deps.clock.nowMs() - this.#failing.lastMs < FOLLOW_FAILURE_TIMEOUT_MS
    return isRecent ? this.#failing.sinceMs : undefined
  }

  /**
   * Reports `syncing`, and forgets the processed head, so that the master can return to `serving` without a
   * new head.
   */
  #stopServing(): void {
    this.#parts.nodeHead.forgetProcessed()
    this.#parts.reported.setPhase('syncing')
  }
}

/** The heads that wait after a failed attempt. The head of that attempt always does. */
type Delayed = 'same head' | 'higher heads' | 'any head'

interface Failure {
  /** The local head's number at the time. */
  readonly localNumber: number
  readonly target: BlockRef | undefined
  readonly delayed: Delayed
  readonly dueMs: number
}

/** Decides when the next attempt to advance is due. The backoff starts over whenever the local chain has grown. */
class RetrySchedule {
  readonly #walker: FollowHeadsParts['walker']
  readonly #clock: Clock
  readonly #backoff = new Backoff(RETRY)
  #last: Failure | undefined

  constructor(walker: FollowHeadsParts['walker'], clock: Clock) {
    this.#walker = walker
    this.#clock = clock
  }

  isDue(head: BlockRef): boolean {
    const last = this.#last
    if (last === undefined || this.#clock.nowMs() >= last.dueMs) return true
    if (last.delayed === 'any head' || last.target === undefined) return false
    if (sameBlock(last.target, head)) return false

    // Follow the feed across a gap at once, because the node may soon prune the state at which it continues.
    return last.delayed === 'same head' || head.number <= last.target.number || this.#walker.hasFeedCrossed()
  }

  /** Records a failed attempt, which delays the next one. */
  failed(target: BlockRef | undefined, delayed: Delayed): void {
    const localNumber = this.#walker.head().number
    const isFirst = this.#last === undefined || localNumber > this.#last.localNumber
    if (isFirst) this.#backoff.reset()

    const delayMs = isFirst ? 0 : this.#backoff.nextMs()
    this.#last = { localNumber, target, delayed, dueMs: this.#clock.nowMs() + delayMs }
  }

  succeeded(): void {
    this.#last = undefined
  }
}

/**
 * Turns an error into the outcome `left`, which means that the node has left the branch, if a reorg has
 * removed `target`. reth drops such a block at once, so any of the calls for it may fail halfway. That is no
 * fault of the node, and the next head follows immediately.
 *
 * @throws `error` unless the node has replaced `target` with another block, or no longer reaches its number
 */
async function leftIfReorged(error: unknown, target: BlockRef, client: ExecutionClient): Promise<'left'> {
  const code = faultCode(error)
  if (code !== 'master/client-error' && code !== 'master/client-bad-response') throw error

  const outcome = await client.request('eth_getBlockByNumber', [`0x${target.number.toString(16)}`, false])
  if ('error' in outcome) throw error

  const block = outcome.result as { readonly hash?: unknown } | null
  if (block?.hash === target.hash) throw error
  return 'left'
}
