/**
 * Replaces a replica's store whose own rows do not match the state root, in the same way as a damaged one.
 *
 * The sources may bring the wrong value back. Until its trie has verified the new store, it therefore serves no state,
 * and is not replaced again. The reason in the marker of the repair records that, because it outlives the store.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'
import { markDamaged, repairReason } from '#store/lmdb/set-aside.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'

const REASON = 'the store does not match the state root, and no new copy of the state has helped'
const STAGES = ['refilling', 'repaired'] as const

/** Marks the store in the directory `path` as damaged, unless it is itself an unverified replacement. */
export function replaceWrongStore(path: string): void {
  if (stagesAwaitingTrie(path).length === 0) markDamaged(path, REASON)
}

/** Withholds the state of an unverified replacement. Call it before the replica becomes ready. */
export function distrustReplacement(
  path: string,
  store: Pick<Store, 'view'>,
  commit: (change: (writer: StoreWriter) => void) => unknown,
): void {
  if (stagesAwaitingTrie(path).length > 0 && withView(store, (view) => isTrusted(view.repairMarker())))
    commit((writer) => writer.repair({ verdict: 'wrongBase', attempts: 1 }))
}

/** Records that the store matches the state root. */
export function acceptReplacement(path: string): void {
  for (const stage of stagesAwaitingTrie(path))
    ifPossible(() => writeFileSync(join(path, stage), 'the previous store did not match the state root'))
}

function stagesAwaitingTrie(path: string): string[] {
  return STAGES.filter((stage) => repairReason(path, stage) === REASON)
}
