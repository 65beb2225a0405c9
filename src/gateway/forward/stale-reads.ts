/**
 * Holds reads that are pinned to a block which the execution clients have left, and repeats them.
 *
 * A forwarded read is pinned to the served chain, which trails the clients. reth forgets a block as soon as a
 * reorg removes it, and by default proves only its own head. Such a read fails until the served head has
 * followed, so it waits for that and is then routed again. A body is always repeated as a whole, at the head
 * that a new request would get, so it still reads one block and never steps back.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { Backoff } from '#lib/backoff.ts'
import { FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
import type { Clock } from '#io/clock.ts'
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { CallLimits } from './endpoint.ts'
import { type MasterSelector, masterStatus } from './master-selector.ts'

/**
 * A client may also import the block again, as after a restart, and the served head then stays. These retries back
 * off, because they compete with the master's calls for the new branch.
 */
const RETRY = { minMs: 1_000, maxMs: 8_000 }
/** The delay before a body is repeated if no replica had the new head. */
const REBIND_MS = 50
/** The part of the remaining request timeout that is reserved for a body's last attempt. */
const LAST_ATTEMPT = { share: 0.25, maxMs: 2_000 }

export interface StaleReads {
  /**
   * Repeats a body until it has no stale reads, or until its deadline is near.
   *
   * @param repeat reads the body again, and returns its head if it has stale reads there too
   */
  hold(head: HeadContext, limits: CallLimits, repeat: () => Promise<HeadContext | undefined>): Promise<void>
}

export function createStaleReads(deps: {
  readonly head: Pick<Head, 'served' | 'wait'>
  readonly masters: Pick<MasterSelector, 'ordered' | 'stalled'>
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}): StaleReads {
  const { head, masters, clock, metrics } = deps
  const held = new FairShareQuota(gatewayLimits.staleReadsMax.value)
  const hasClientAt = (number: number): boolean =>
    [...masters.ordered(), ...masters.stalled()].some(
      (link) => (masterStatus(link.lastStatus()?.status)?.client.number ?? -1) >= number,
    )

  return {
    async hold(first, { untilMs, caller }, repeat) {
      // No reorg goes below the finalized block. Such a client is syncing, which takes longer than a request.
      if (!hasClientAt(first.finalized.number) || !held.admits(caller.client)) return
      const endMs = untilMs - Math.min(LAST_ATTEMPT.maxMs, LAST_ATTEMPT.share * (untilMs - clock.nowMs()))
      metrics.heldRequests.add(1)
      held.acquire(caller.client)
      try {
        const retry = new Backoff(RETRY)
        let stale: HeadContext | undefined = first
        while (stale !== undefined && clock.nowMs() < endMs) {
          const position: number = stale.position
          caller.explain?.(`the execution client has left block ${stale.head.number}: waited for a new head`)
          const hasMoved = () => head.served()?.position !== position || undefined
          await head.wait(hasMoved, Math.min(endMs, clock.nowMs() + retry.nextMs()), caller.signal)
          if (caller.signal.aborted) return
          stale = await repeat()
          if (stale?.position === position && hasMoved()) await clock.sleep(REBIND_MS)
        }
      } finally {
        held.release(caller.client)
      }
    },
  }
}
