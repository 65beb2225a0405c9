/**
 * Replaces a replica's store whose own rows do not match the state root, in the same way as a damaged store.
 * A marker file in the store's directory records the stage and the reason of such a repair.
 *
 * The sources of the new store may supply the same wrong value. Until a root check or the trie has verified the new
 * store, the replica therefore serves no state from it, and does not replace it again. The marker file
 * records this unverified status by holding `REASON`, because that file survives the replacement of the
 * store.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { isUnderRepair } from '#store/base-state/repair-marker.ts'
import { markDamaged, repairReason } from '#store/lmdb/set-aside.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'

/** The text of the marker file while the replacement store is unverified. */
const REASON = 'the store does not match the state root, and no new copy of the state has helped'
/** The stages of a repair in which the replacement store exists. Each names a marker file. */
const STAGES = ['refilling', 'repaired'] as const

/** Marks the store in the directory `path` as damaged, unless it is itself an unverified replacement. */
export function replaceWrongStore(path: string): void {
  if (unverifiedStages(path).length === 0) markDamaged(path, REASON)
}

/**
 * Marks the state of an unverified replacement as untrusted, so that it is not served. Call it before the
 * replica becomes ready.
 */
export function distrustReplacement(
  path: string,
  store: Pick<Store, 'view'>,
  commit: (change: (writer: StoreWriter) => void) => unknown,
): void {
  // Record the verdict that the base state is suspect, with one attempt at a repair, unless the store is
  // under repair already.
  if (unverifiedStages(path).length > 0 && !withView(store, (view) => isUnderRepair(view.repairMarker())))
    commit((writer) => writer.repair({ verdict: 'wrongBase', attempts: 1 }))
}

/** Records that the replacement store matches the state root, by changing the text of its marker file. */
export function acceptReplacement(path: string): void {
  for (const stage of unverifiedStages(path))
    ifPossible(() => writeFileSync(join(path, stage), 'the previous store did not match the state root'))
}

/**
 * Returns the stages whose marker files show that the store is a replacement that is not verified yet.
 */
function unverifiedStages(path: string): string[] {
  return STAGES.filter((stage) => repairReason(path, stage) === REASON)
}
