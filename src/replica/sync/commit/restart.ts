/**
 * Restarts the store when the feed continues at a newer base. Keys may have changed in the gap, so all state
 * is stale. The first transaction has the new base, the feed position and the machine's state there. A
 * replica that is killed later finishes the rest at its next start.
 */
import { type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { assert } from '#lib/assert.ts'
import type { Logger } from '#io/logger.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import type { Rebase } from '#feed/records/records.ts'
import type { FeedMachine } from '#feed/fork-choice/machine.ts'
import type { Board } from '#store/progress/shared-status.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import type { Store } from '#store/store.ts'

/** All that the store needs to know of a rebase. */
export interface Restart {
  readonly rebase: Rebase
  readonly position: number
  readonly marks: { readonly safe: BlockRef; readonly finalized: BlockRef }
  /** What is stored of the feed. */
  readonly progress: Uint8Array
}

/** @param record the rebase, which is the last record that the machine has taken */
export function restartAfter({ position, bytes }: LogRecord, rebase: Rebase, machine: FeedMachine): Restart {
  const heads = machine.heads()
  assert(heads !== undefined, 'a feed has heads from its generation on')
  const state = { decidedAt: position, lastDigest: keccak256(bytes), machine: machine.encode() }
  return { rebase, position, marks: heads, progress: encodeFeedProgress(state) }
}

/** May be repeated if it fails. */
export function restartStore(
  { store, board, log }: { readonly store: Store; readonly board: Board; readonly log: Logger },
  { rebase, position, marks: { safe, finalized }, progress }: Restart,
): void {
  const { after, base, baseHeader, living } = rebase
  log.warn('the feed goes on at a newer block after a gap: this store begins again there', {
    ...{ feedEnded: describeBlock(after), goesOn: describeBlock(base), position },
  })
  const snapshot = store.snapshot()
  const { sequence } = snapshot
  snapshot.release()
  board.setSequence(sequence + 1)
  store.commit((writer) => {
    writer.restartAt({ header: headerFromRlp(baseHeader), hashesBelow: living.hashesBelow })
    writer.setMarks({ safe, finalized, verified: base })
    writer.setMachine(position + 1, progress)
  })
  board.setSequence(sequence + 2)
  store.finishRestart()
}
