/**
 * A sealed segment: the state history of consecutive finalized blocks, in immutable chunks. Sealing is deterministic,
 * so the hash of a segment's index identifies its content on every replica.
 *
 * A segment of the blocks `first` to `last` has the value that each change replaced. With the state after `last`, it
 * thus yields the state after every block from `first - 1` on.
 */
import type { SealedSegment, Segment } from '#store/chunks/manifest.ts'

/** Segments in ascending order, each of which begins at or before the block after the previous one. */
export type Chain<T = SealedSegment> = readonly T[]

/** Reports whether `outer` has all blocks of `inner`. */
export function covers(outer: Segment, inner: Segment): boolean {
  return outer.first <= inner.first && inner.last.number <= outer.last.number
}

/** Returns the segments that no other one covers, in ascending order. Of equal ranges, the first is kept. */
export function uncovered<T extends Segment>(segments: readonly T[]): T[] {
  const kept: T[] = []
  for (const segment of segments.toSorted((a, b) => a.first - b.first || b.last.number - a.last.number))
    if (segment.last.number > (kept.at(-1)?.last.number ?? -1)) kept.push(segment)
  return kept
}

/** Groups segments into chains without holes, in ascending order. */
export function chainsOf<T extends Segment>(segments: readonly T[]): Chain<T>[] {
  const chains: T[][] = []
  for (const segment of uncovered(segments)) {
    const chain = chains.at(-1)
    if (chain !== undefined && segment.first <= topOf(chain) + 1) chain.push(segment)
    else chains.push([segment])
  }
  return chains
}

/** Returns the chain that yields older states from the state after block `number` or a later one. It may be empty. */
export function chainBelow<T extends Segment>(segments: readonly T[], number: number): Chain<T> {
  return chainsOf(segments).find((chain) => topOf(chain) >= number && bottomOf(chain) <= number) ?? []
}

/** Returns a text that two chains share only if they have the same segments. */
export function hashesOf(chain: Chain): string {
  return chain.map(({ index }) => index.hash).join()
}

/** Returns the last block of a chain that is not empty. */
export function topOf(chain: Chain<Segment>): number {
  return (chain.at(-1) as Segment).last.number
}

/** Returns the oldest block whose state a chain yields, or Infinity if it is empty. */
export function bottomOf(chain: Chain<Segment>): number {
  return (chain[0]?.first ?? Number.POSITIVE_INFINITY) - 1
}

/** Reports whether a block lies in a gap that one of the segments records. */
export function isInGapOf(segments: readonly SealedSegment[], number: number): boolean {
  return segments.some(({ gaps }) => gaps.some(([first, last]) => first <= number && number <= last))
}
