/**
 * Describes which snapshots share a base layer.
 *
 * A snapshot's state is a *base layer* with all keys, and further layers with only the keys that have changed
 * since. A new snapshot can reuse the layers of an earlier one.
 */
import type { Manifest } from '#store/chunks/manifest.ts'
import { shortId } from './task.ts'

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
