/** Determines when the values that were read from an earlier commit of the store become stale. */
import type { ReadTx } from '#base/io/storage/key-value.ts'
import type { BaseLayers } from './base-state/base-layers.ts'
import { isEnd } from './base-state/entries.ts'
import { readRepairMarker } from './base-state/repair-marker.ts'
import type { StateSyncMarker } from './base-state/sync-marker.ts'
import { readBaseMarker } from './chunks/base-marker.ts'
import type { Status } from './meta.ts'

/**
 * Returns a text that changes whenever anything but a new block may have changed a value: a reorg, a restart
 * of the store at a newer block, a state that is found to be wrong or is repaired, a new base state, or the loss
 * of trust in the keys that were fetched on demand.
 */
export function stateRevision(tx: ReadTx, status: Readonly<Status>, base: BaseLayers | undefined): string {
  // The repair fields change when a wrong state root is found, and as the state is replaced to correct it. `undone`
  // counts the blocks that the store has undone, and the base marker identifies the snapshot that is the base state.
  const { verdict, attempts, copyNumberMin } = readRepairMarker(tx)
  const repair = [verdict, attempts, copyNumberMin, status.repairedAt]
  const bases = [identifyCopy(base?.syncMarker), readBaseMarker(tx)?.id, base?.drops]
  return [status.diffLayers.undone, ...repair, ...bases].join()
}

/**
 * Returns a text that identifies the copy of the state that state sync is downloading or has completed. It
 * leaves out the progress of an unfinished copy, because that only adds keys and changes no value. A copy is
 * complete once `next`, its first missing key, is at the end of the key space.
 */
function identifyCopy(marker: StateSyncMarker | undefined): string {
  if (marker === undefined) return ''

  const copy = `${marker.copyNumber} ${marker.since.hash}`
  return isEnd(marker.next) ? `${copy} ${marker.readAt.hash} ${marker.packs}` : copy
}
