/** Finds a block at which two segments of the same blocks yield different states. */
import type { TimeSlices } from '#base/io/time-slices.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { difference } from '#store/chunks/sorted-rows.ts'
import type { OpenChain, SealedHistory } from '#store/sealed/sealed-history.ts'
import { decodeTimeline, Kind, taggedOf } from '#store/sealed/timeline.ts'

interface Deps {
  readonly repository: Repository
  readonly openChain: OpenChain
  readonly slices: TimeSlices
}

/**
 * Returns a block from `from` on after which the segments give a key different values. There is none if they differ only
 * in what no state root covers, such as plain keys.
 */
export async function firstDifference(
  segments: readonly [SealedSegment, SealedSegment],
  from: number,
  { repository, openChain, slices }: Deps,
): Promise<number | undefined> {
  const histories = segments.map((segment) => openChain([segment])) as [SealedHistory, SealedHistory]
  const differsAt = (tagged: Uint8Array, number: number): boolean => {
    const [a, b] = histories.map((history) => history.value(tagged, number))
    return a === undefined || b === undefined ? a !== b : !equalBytes(a, b)
  }

  // Look at the rows that only the second has, and then at those that only the first has.
  for (const pair of [segments, segments.toReversed()]) {
    const [left, right] = pair.map((segment) => rowsOfSegment(segment, repository))
    for await (const rows of difference(left ?? [], right ?? [])) {
      for (const row of rows) {
        const kind = row.key[HASH_BYTES]
        if (row.value.length === 0 || (kind !== Kind.account && kind !== Kind.slot)) continue

        const { key, versions } = decodeTimeline(row)
        const found = versions.find(({ block }) => block > from && differsAt(taggedOf(key), block - 1))
        if (found !== undefined) return found.block - 1
      }
      if (slices.isOver()) await slices.pause()
    }
  }
  return undefined
}
