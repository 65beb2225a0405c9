/**
 * Finds out whether the feed has ever reverted a snapshot's block. Such a snapshot is unusable even if the
 * block came back. A store that is restored from it would replay the reorg, and it cannot undo the block at
 * which it starts.
 *
 * The store that the snapshot is taken from does not always know of the reorg, because a replica that reads a
 * reorg and its reversal in one batch undoes nothing.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { restoreFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { recordsBetween } from '#cluster/snapshot/repository/feed-coverage.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { JoinPoint } from '#store/base-state/join-point.ts'
import { decodeFeedProgress } from '#store/progress/feed-progress.ts'

/**
 * Runs fork choice from a join point until its block is finalized, and returns true if a head change undoes that block.
 *
 * @throws Fault feed/too-old
 */
export async function wasReverted(point: JoinPoint, feed: RecordLog): Promise<boolean> {
  const { header, joined } = point
  const machine = restoreFeedMachine(decodeFeedProgress(joined.machine).machine, chainOf(point))

  for await (const { position, bytes } of recordsBetween(feed, joined.position, (await feed.bounds()).next)) {
    // Nothing at or below the `floor` is ever undone. A head change undoes the blocks above `join`, the common
    // ancestor of both branches.
    if ((machine.heads()?.floor.number ?? 0) >= header.number) break
    for (const effect of machine.step(position, decodeRecord(bytes)))
      if (effect.kind === 'headMoved' && effect.join.number < header.number) return true
  }
  return false
}

/** Returns the canonical chain that a join point knows, ascending, with its own block last. */
function chainOf({ header, hashesBelow }: JoinPoint): BlockRef[] {
  const count = hashesBelow.length / HASH_BYTES
  const below = Array.from({ length: count }, (_, i) => ({
    number: header.number - count + i,
    hash: toHex(hashesBelow.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES)) as BlockHash,
  }))
  return [...below, refOf(header)]
}
