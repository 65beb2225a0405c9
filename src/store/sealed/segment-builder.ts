/** Builds the rows of a sealed segment, from its blocks or by merging narrower segments. */
import type { Row } from '#base/io/storage/key-value.ts'
import { assert } from '#base/lib/assert.ts'
import { compareBytes, equalBytes, fromHex } from '#base/lib/bytes.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { mergeLayers, type SortedRows } from '#store/chunks/sorted-rows.ts'
import { encodeChangeList } from './change-list.ts'
import type { Chain } from './segment.ts'
import {
  blockKey,
  constant,
  decodeTimeline,
  encodeTimeline,
  isSameTimeline,
  joinTimelines,
  type Timeline,
} from './timeline.ts'

/** The hashes before a segment's first block that it keeps: that of its oldest state, and the 256 of BLOCKHASH there. */
export const ANCESTOR_HASHES = 257
/** The timelines that a builder holds before it is full. Each takes about 400 bytes. */
const TIMELINES_MAX = 300_000
const BATCH_ROWS = 512

/** The history of one block. */
export interface BlockHistory {
  readonly header: Pick<Header, 'number' | 'hash' | 'timestamp'>
  /** Each has one version. */
  readonly timelines: readonly Timeline[]
  readonly hasPlainKeys: boolean
  readonly isInGap: boolean
  /** See `SealedSegment.unknown`. */
  readonly unknown: number
}

/** What describes a segment before its chunks are written. */
export type SegmentDraft = Pick<SealedSegment, 'first' | 'last' | 'times' | 'unknown' | 'gaps' | 'generation'>

/** Collects consecutive blocks in memory, in either direction. */
export class SegmentBuilder {
  readonly #timelines: Timeline[] = []
  readonly #blocks: Omit<BlockHistory, 'timelines'>[] = []
  #gapBefore: number | undefined

  add({ timelines, ...block }: BlockHistory): void {
    const { number, hash } = block.header
    const keys = timelines.map(({ key }) => key)

    this.#blocks.push(block)
    this.#timelines.push(constant(blockKey(number), encodeChangeList(fromHex(hash), keys, block)))
    for (const timeline of timelines) this.#timelines.push(timeline)
  }

  /** Adds the hash of a block before the segment. */
  addAncestor(number: number, hash: Uint8Array): void {
    this.#timelines.push(constant(blockKey(number), hash))
  }

  /** Records that the state before the segment's first block lies in a healed gap. */
  addGapBefore(number: number): void {
    this.#gapBefore = number
  }

  isFull(): boolean {
    return this.#timelines.length >= TIMELINES_MAX
  }

  draft(generation: number): SegmentDraft {
    const blocks = this.#blocks.toSorted((a, b) => a.header.number - b.header.number)
    const first = blocks[0]?.header
    const last = blocks.at(-1)?.header
    assert(first !== undefined && last !== undefined, 'a segment has a block')
    assert(last.number - first.number + 1 === blocks.length, 'the blocks of a segment are consecutive')

    const inGaps = [
      this.#gapBefore ?? [],
      ...blocks.filter(({ isInGap }) => isInGap).map(({ header }) => header.number),
    ].flat()
    const gaps = inGaps.map((number) => [number, number] as const)
    return {
      first: first.number,
      last: { number: last.number, hash: last.hash },
      times: [first.timestamp, last.timestamp],
      unknown: blocks.reduce((sum, { unknown }) => sum + unknown, 0),
      gaps: joinGaps(gaps),
      generation,
    }
  }

  *rows(): Generator<Row[]> {
    const timelines = this.#timelines.sort((a, b) => compareBytes(a.key, b.key))

    let rows: Row[] = []
    for (let from = 0, to = 1; from < timelines.length; from = to++) {
      const { key } = timelines[from] as Timeline
      while (to < timelines.length && equalBytes(key, (timelines[to] as Timeline).key)) to++

      encodeTimeline(joinTimelines(timelines.slice(from, to)), rows)
      if (rows.length < BATCH_ROWS) continue
      yield rows
      rows = []
    }
    yield rows
  }
}

/** Describes the segment that merging a chain yields. */
export function mergedDraft(chain: Chain): SegmentDraft {
  const first = chain[0] as SealedSegment
  const last = chain.at(-1) as SealedSegment
  return {
    first: first.first,
    last: last.last,
    times: [first.times[0], last.times[1]],
    unknown: chain.reduce((sum, { unknown }) => sum + unknown, 0),
    gaps: joinGaps(chain.flatMap(({ gaps }) => gaps)),
    generation: Math.max(...chain.map(({ generation }) => generation)),
  }
}

/**
 * Merges the rows of a chain's segments, oldest first. The result equals the rows of one segment that was built from
 * all of their blocks, even if they overlap.
 */
export async function* mergeSegmentRows(streams: readonly SortedRows[]): SortedRows {
  /** The rows of the current timeline. */
  let group: Row[] = []
  const endGroup = (out: Row[]): void => {
    if (group.length === 1) out.push(group[0] as Row)
    else if (group.length > 1) encodeTimeline(joinTimelines(group.map(decodeTimeline)), out)
    group = []
  }

  // Of two rows with one key, keep the older segment's. It has the other's versions, or the list of a block whose
  // hash the other has as an ancestor.
  for await (const rows of mergeLayers(streams.toReversed())) {
    const out: Row[] = []
    for (const row of rows) {
      if (group[0] !== undefined && !isSameTimeline(group[0].key, row.key)) endGroup(out)
      group.push(row)
    }
    yield out
  }

  const rest: Row[] = []
  endGroup(rest)
  yield rest
}

/** Joins ascending ranges that touch or overlap. */
function joinGaps(ranges: SealedSegment['gaps']): SealedSegment['gaps'] {
  const joined: [number, number][] = []
  for (const [first, last] of ranges) {
    const before = joined.at(-1)
    if (before !== undefined && first <= before[1] + 1) before[1] = Math.max(before[1], last)
    else joined.push([first, last])
  }
  return joined
}
