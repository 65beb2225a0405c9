/**
 * Builds the messages that describe how much of a snapshot was verified, and which snapshots share a base
 * layer.
 *
 * A snapshot's state is a *base layer* with all keys, and further layers with only the keys that have changed
 * since. A new snapshot can reuse the layers of an earlier one.
 */
import { isChecked, lastCheckMs, type Manifest } from '#store/chunks/manifest.ts'
import { formatDuration } from './progress.ts'
import { shortId } from './task.ts'

/**
 * Describes what was read back when a snapshot was created: all of its state (`isChecked`), or only what it
 * adds to an earlier snapshot.
 */
export function describeVerified(snapshot: Manifest, nowMs: number): string {
  if (isChecked(snapshot)) return 'its whole state and its new blocks were read back, and match their roots'

  const age = formatDuration(nowMs - lastCheckMs(snapshot))
  return `only its new layer and blocks were read back. The older layers were last checked ${age} ago: drover snapshot verify reads them again`
}

/**
 * Returns a warning for each base layer that several snapshots share, because those snapshots are not
 * independent copies.
 */
export function describeSharedBases(snapshots: readonly Manifest[]): string[] {
  const byBase = Map.groupBy(snapshots, ({ layers: [base = []] }) => base.map(({ hash }) => hash).join())
  return [...byBase.values()]
    .filter((same) => same.length > 1)
    .map((same) => `${same.map(shortId).join(', ')} share one base, so damage to it affects all of them`)
}
