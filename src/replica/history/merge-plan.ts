/**
 * Chooses the sealed segments to merge, as in a size-tiered LSM tree. Segments fill aligned ranges of blocks, and each
 * level's ranges are four times as wide as those below. A read thus searches a few segments for each level. Replicas
 * with the same window merge the same ranges, and so end up with the same chunks.
 */
import type { Horizon } from '#base/lib/options.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'
import { bytesOf, type SealedSegment } from '#store/chunks/manifest.ts'
import { type Chain, topOf } from '#store/sealed/segment.ts'

const FAN_OUT = 4
/** The most segments in one merge, each of which takes two chunks of memory. */
const INPUTS_MAX = 8
/** A segment is pruned as a whole, so none may exceed this share of the window. */
const WINDOW_SHARE_MAX = 1 / 8
/** A merge needs this much free space at most, and takes about a quarter of an hour for it. */
const SEGMENT_BYTES_MAX = 16e9

export interface MergeRules {
  readonly window: Horizon
  /** The width of the lowest level. */
  readonly segmentBlocks: number
  /** The end at which the chain still grows. A range that it fills only partly at the other end is merged too. */
  readonly growsAt: 'top' | 'bottom'
}

/** Returns the next segments to merge, narrowest first, or undefined if there are none. */
export function nextMerge(chain: Chain, { window, segmentBlocks, growsAt }: MergeRules): Chain | undefined {
  if (chain.length < 2) return undefined

  for (let width = segmentBlocks; width / FAN_OUT <= topOf(chain); width *= FAN_OUT) {
    const rangeOf = (number: number): number => Math.floor(number / width)
    const within = chain.filter(({ first, last }) => rangeOf(first) === rangeOf(last.number))

    for (const group of Map.groupBy(within, ({ first }) => rangeOf(first)).values()) {
      const hasStart =
        (group[0] as SealedSegment).first % width === 0 || (group[0] as SealedSegment).first === 1
      const hasEnd = (topOf(group) + 1) % width === 0
      const isFilled = growsAt === 'top' ? hasEnd : hasStart
      const inputs = group.slice(0, INPUTS_MAX)
      if (isFilled && inputs.length > 1 && fits(inputs, width === segmentBlocks ? ALL : window)) return inputs
    }
  }
  return undefined
}

const ALL: Horizon = { kind: 'all' }

/** Checks that the segment which these would form is small enough for the window. */
function fits(inputs: Chain, window: Horizon): boolean {
  const first = inputs[0] as SealedSegment
  const last = inputs.at(-1) as SealedSegment

  if (bytesOf(inputs) > Math.min(SEGMENT_BYTES_MAX, WINDOW_SHARE_MAX * (sizeLimitOf(window) ?? Infinity)))
    return false
  if (window.kind === 'blocks') return last.last.number - first.first < WINDOW_SHARE_MAX * window.blocks
  return window.kind !== 'time' || last.times[1] - first.times[0] < WINDOW_SHARE_MAX * window.seconds
}
