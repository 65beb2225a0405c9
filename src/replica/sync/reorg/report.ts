/** Reports a committed head change: updates the head metrics, and logs it if it was a reorg. */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Heads } from '#store/identity.ts'
import type { ApplierMetrics } from '#replica/sync/metrics.ts'

export interface HeadChangeReport {
  readonly from: BlockRef
  readonly heads: Heads
  readonly undone: number
  readonly applied: number
  /**
   * True if this head is lower than the previous one, and the applier has waited in vain for a higher one.
   */
  readonly wasHeld: boolean
}

export function reportHeadChange(
  { log, metrics }: { readonly log: Logger; readonly metrics: ApplierMetrics },
  { from, heads, undone, applied, wasHeld }: HeadChangeReport,
): void {
  metrics.blocksApplied.add(applied)
  metrics.blocksReverted.add(undone)
  metrics.head.set(heads.head.number)
  metrics.finalized.set(heads.finalized.number)
  metrics.verified.set(heads.verified.number)

  const fields = { from: describeBlock(from), to: describeBlock(heads.head) }
  if (undone > 0) log.info('chain reorg', { ...fields, undone, applied })

  if (!wasHeld) return
  metrics.headRollbacks.add(1)
  log.warn(
    'head moved to a lower block: no branch regained the previous height within two block times',
    fields,
  )
}
