/**
 * First pass of *catch-up*, which brings a store that is far behind close to the feed's end by applying
 * finalized blocks in batches, without state history. This pass runs only fork choice over a range of the
 * feed, to find out which blocks are finalized. It lists the positions at which the head was a block that was
 * never undone later, because a batch can end only at those. Frames are not decoded.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { type StoreReset, planReset } from '#replica/sync/commit/reset-store.ts'
import type { StartingPoint } from './starting-point.ts'
import { SHORTEST_WINDOW } from './state-history.ts'
import { readRange } from '#base/io/record-log/read-range.ts'

/** After the record at `position`, `block` is the head, and it stays canonical. */
export interface FinalizedBlock {
  readonly position: number
  readonly block: BlockRef
  /** The size of the scanned records up to this one. */
  readonly scannedBytes: number
}

export interface FeedScanOptions {
  /** One past the last position to scan. */
  readonly end: number
  /** How many of the newest blocks need history, as long as their records take no more than `horizonBytes`. */
  readonly horizonBlocks: number
  readonly horizonBytes: number
  /**
   * The block at which an interrupted batch was to end. It must be reached in any case, because it was
   * finalized when that batch started.
   */
  readonly resumeTarget: number | undefined
}

/**
 * To bound the memory of a long scan, the list of finalized blocks is *thinned*: most of its older entries
 * are dropped. This many of the newest entries are exempt.
 */
const RECENT_KEPT = 2_048
/** The length from which the list is thinned. */
const THINNED_FROM = 2 * RECENT_KEPT
/** The distance in blocks between the entries that thinning keeps. */
const THINNED_BLOCKS = 64

export interface FeedScan {
  /**
   * In ascending order. The last is at or below the block that fork choice can no longer undo, and below the
   * blocks that need history.
   */
  readonly finalized: readonly FinalizedBlock[]
  /** Position of the last record that undid a block which the store has. */
  readonly undoneAt: number | undefined
  /**
   * The last record with which the feed skips a gap (`rebase`). The store is reset there, and `finalized`
   * lists only later blocks.
   */
  readonly reset: StoreReset | undefined
}

/**
 * Scans the feed from a starting point to `end`. It advances the starting point's fork choice (`machine`).
 */
export async function scanFeed(
  feed: RecordLog,
  { machine, position, heads: { head } }: StartingPoint,
  { end, horizonBlocks, horizonBytes, resumeTarget }: FeedScanOptions,
  signal: AbortSignal,
): Promise<FeedScan> {
  let finalized: FinalizedBlock[] = []
  const thin = createThinning(resumeTarget)
  let scannedBytes = 0
  let undoneAt: number | undefined
  let reset: StoreReset | undefined

  for await (const records of readRange(feed, position, end, signal))
    for (const record of records) {
      scannedBytes += record.bytes.length
      for (const effect of machine.step(record.position, decodeRecord(record.bytes))) {
        if (effect.kind === 'rebased') {
          reset = planReset(record, effect.rebase, machine)
          finalized = []
          undoneAt = undefined
        }
        if (effect.kind !== 'headMoved') continue

        // Remove the entries whose blocks this move undoes.
        const lowest = effect.undo.at(-1)
        if (lowest !== undefined) {
          if (lowest.number <= head.number) undoneAt = record.position
          while ((finalized.at(-1)?.block.number ?? -1) >= lowest.number) finalized.pop()
        }

        // If one record moves the head twice, keep only the second move.
        if (finalized.at(-1)?.position === record.position) finalized.pop()
        finalized.push({ position: record.position, block: effect.to, scannedBytes })
      }
      finalized = thin(finalized)
    }

  const heads = machine.heads()
  assert(heads !== undefined, 'a scan starts after the generation record')

  // Find the highest block that needs no state history. History covers the newest `horizonBlocks` blocks, or
  // fewer if their records exceed `horizonBytes`. That size limit never leaves fewer blocks than
  // `SHORTEST_WINDOW`.
  const bySize =
    finalized.findLast((entry) => scannedBytes - entry.scannedBytes > horizonBytes)?.block.number ?? 0
  const withoutHistory = Math.max(
    heads.head.number - horizonBlocks,
    Math.min(bySize, heads.head.number - SHORTEST_WINDOW.blocks),
  )

  // List only the blocks that need no history and can never be undone, which are those up to fork choice's
  // `floor`. Always reach the target of an interrupted batch.
  const limit = Math.max(Math.min(heads.floor.number, withoutHistory), resumeTarget ?? 0)
  return { finalized: finalized.filter(({ block }) => block.number <= limit), undoneAt, reset }
}

/**
 * Creates the function that thins out the older entries of a list. It does so only when the list has doubled,
 * because a fixed threshold would copy a long list for each record.
 */
export function createThinning(
  resumeTarget: number | undefined,
): (finalized: FinalizedBlock[]) => FinalizedBlock[] {
  let lengthMax = THINNED_FROM
  return (finalized) => {
    if (finalized.length <= lengthMax) return finalized

    const kept = thinned(finalized, resumeTarget)
    lengthMax = Math.max(THINNED_FROM, 2 * kept.length)
    return kept
  }
}

/** Keeps the recent entries, the resume target, and one older entry for every `THINNED_BLOCKS` blocks. */
function thinned(finalized: readonly FinalizedBlock[], resumeTarget: number | undefined): FinalizedBlock[] {
  const recentFrom = finalized.length - RECENT_KEPT
  let kept = Number.NEGATIVE_INFINITY
  return finalized.filter(({ block }, i) => {
    if (i < recentFrom && block.number !== resumeTarget && block.number - kept < THINNED_BLOCKS) return false
    kept = block.number
    return true
  })
}
