/**
 * Resets the store when the feed skips a gap and continues at a newer start block. Any key may have changed
 * in the gap, so all state is stale. The feed's record for this is called `rebase`, and has nothing to do
 * with rebasing a store on a newer snapshot.
 *
 * The first transaction writes the new start block, the feed position and the fork-choice state at that
 * position. If a replica is killed after that transaction, it finishes the reset at its next start.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import type { Logger } from '#base/io/logger.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import type { Rebase } from '#cluster/feed/records/records.ts'
import type { FeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { retainRemoved } from '#store/progress/removed-blocks.ts'
import type { StoreStartBlock } from '#store/identity.ts'
import { isReorgedOut } from '#store/retained-blocks.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { copyFeedCheckpoints } from './feed-checkpoints.ts'

/** The most reorged blocks that a reset retains. It is limited because they are undone in one transaction. */
const ORPHANS_MAX = 32

/** Everything that the store needs from a `rebase` record. */
export interface StoreReset {
  readonly rebase: Rebase
  readonly position: number
  readonly finality: { readonly safe: BlockRef; readonly finalized: BlockRef }
  /** The encoded state of fork choice after the record, with the record's position and hash. */
  readonly progress: Uint8Array
}

/**
 * Captures the reset for a `rebase` record, which must be the last record that fork choice (`machine`) has
 * processed.
 */
export function planReset({ position, bytes }: LogRecord, rebase: Rebase, machine: FeedMachine): StoreReset {
  const heads = machine.heads()
  assert(heads !== undefined, 'a feed has heads after its generation record')
  const state = { decidedAt: position, lastDigest: keccak256(bytes), machine: machine.encode() }
  return { rebase, position, finality: heads, progress: encodeFeedProgress(state) }
}

/** Resets the store to the new start block. Safe to retry after a failure. */
export function resetStore(
  {
    store,
    sharedStatus,
    log,
  }: { readonly store: Store; readonly sharedStatus: SharedStatus; readonly log: Logger },
  { rebase, position, finality: { safe, finalized }, progress }: StoreReset,
): void {
  const { after, base, baseHeader, startBlock } = rebase
  log.warn('feed skips to a newer block after a gap: resetting the store to that block', {
    feedEnd: describeBlock(after),
    resumesAt: describeBlock(base),
    position,
  })

  // Read what must survive the reset. That includes the checkpoints, the earlier states of fork choice from
  // which the store recovers if the feed loses records. The feed may lose this very record.
  const storeView = store.view()
  const { sequence, compress } = storeView
  const start = { header: headerFromRlp(baseHeader), hashesBelow: startBlock.hashesBelow }
  const orphans = countOrphans(storeView, start)
  const keepCheckpoints = copyFeedCheckpoints(storeView)
  storeView.release()

  // Undo the reorged blocks, and move the store to the new start block. Each of the three writes below is
  // announced first by raising the shared sequence number, which makes other threads renew their views.
  let removed: readonly Frame[] = []
  sharedStatus.setSequence(sequence + 1)
  store.commit((writer) => {
    removed = Array.from({ length: orphans }, () => writer.undo())
    writer.restartAt(start)
    writer.setFinality({ safe, finalized, verified: base })
    writer.setMachine(position + 1, progress)
  })

  // Finish the move, which takes several transactions.
  sharedStatus.setSequence(sequence + 2)
  store.finishRestart()

  // Write back the checkpoints and the frames of the reorged blocks, even if disk space is low (`reserve`).
  if (keepCheckpoints === undefined && removed.length === 0) return
  sharedStatus.setSequence(sequence + 3)
  store.commit((writer) => {
    keepCheckpoints?.(writer)
    for (const frame of removed) retainRemoved(writer, frame.block.header, encodeFrame(frame, compress))
  }, 'reserve')
}

/**
 * Counts the store's newest blocks that a reorg has removed during the gap. The reset retains these blocks,
 * because subscribers must be notified of their removed logs, and a node that has restarted no longer has
 * them.
 */
function countOrphans(storeView: StoreView, start: StoreStartBlock): number {
  const { heads, historyFrom, catchingUpTo } = storeView
  // Retain nothing if the store is in the middle of moving its state or head to another block.
  if (catchingUpTo !== undefined) return 0

  // Stop at the oldest block whose state the store has, at the finalized block, or after `ORPHANS_MAX`
  // blocks.
  const floor = Math.max(historyFrom, heads.finalized.number, heads.head.number - ORPHANS_MAX)
  const isOrphan = (number: number): boolean =>
    number < start.header.number && isReorgedOut(start, number, storeView.hashAt(number))

  let number = heads.head.number
  while (number > floor && isOrphan(number)) number--
  return heads.head.number - number
}
