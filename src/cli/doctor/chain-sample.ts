/**
 * Samples a node's recent blocks, and estimates what the average one adds to a store and to the feed.
 *
 * Each step reads fewer blocks than the one before, because each costs the node more:
 * 1. Headers from all over the last day give the block time and the mean *weight* of a block, its gas.
 * 2. Some of those blocks, with their receipts, give the bytes that a unit of weight adds to a store.
 * 3. A few of the newest blocks are proven, which gives the state changes of a transaction or a log.
 *    Gas predicts those badly, because a block may spend it on computation.
 *
 * Blocks are chosen in proportion to their weight, so a chain whose blocks are mostly empty is measured on the
 * others (the Hansen–Hurwitz estimator). Requests are sent one block at a time, and each step ends at its limits.
 */
import type { BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { steadyPace } from '#ethereum/chain/header/timestamps.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import { encodeBlockFrame, encodeFrame } from '#cluster/feed/codec/frame.ts'
import { type ChangeBytes, estimateBlockBytes, estimateChangeBytes } from '#store/block-size-estimate.ts'

export const DAY_SECONDS = 86_400
/** The range of the sample is a day, within these bounds. The upper one is a day of blocks of 50 ms. */
const RANGE_BLOCKS = { min: 16, max: 20 * DAY_SECONDS }
/** Only this many of the newest blocks are proven, because every usable node still has their state. */
const PROVABLE_BLOCKS = 16
const HEADERS_MAX = 128
const BLOCKS_MAX = 24
const PROVEN_MAX = 6
/** A step reads no further block after this time, or once its blocks have this much gas. */
const STEP_MS_MAX = 8_000
const STEP_GAS_MAX = 1e9
/** The weight of an empty block, in gas. Its header takes about as much space as transactions with that gas. */
const EMPTY_WEIGHT = 100_000
/** Timestamps are whole seconds, so a shorter span would put the block time off by more than a tenth. */
const TIMED_SECONDS_MIN = 10
/** The largest value of a sample counts as at most this multiple of the second largest. */
const OUTLIER_FACTOR = 2
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2

/** Reads a node's blocks. Each function returns undefined, or throws a Fault, for a block that it cannot get. */
export interface BlockReader {
  /** Returns the header at a number, or the latest one. */
  header(number?: number): Promise<Header | undefined>
  contents(header: Header): Promise<BlockFrame | undefined>
  prove(header: Header): Promise<Frame | undefined>
}

/** The average block of a chain. A part that could not be measured is undefined. */
export interface ChainSample {
  /** The first and the last block of the range, and how many blocks each step has read. */
  readonly sampled: Readonly<Record<'from' | 'to' | 'headers' | 'blocks' | 'proven', number>>
  /** The timestamp of the last block, in seconds. */
  readonly timestamp: number
  readonly blockTimeMs: number | undefined
  readonly gas: number
  /** The bytes of the block with its receipts, in a store and in its frame. */
  readonly contents: Readonly<Record<'blocks' | 'frame', number>> | undefined
  /** What its state changes add to that (`ChangeBytes`). */
  readonly changes: Readonly<Record<'stateHistory' | 'state' | 'leaves' | 'frame', number>> | undefined
}

interface Deps {
  readonly reader: BlockReader
  readonly compress: Compressor
  readonly clock: Pick<Clock, 'nowMs'>
}

/** A block that was chosen `times` times, and what was read of it. */
interface Draw<T> {
  readonly header: Header
  readonly times: number
  readonly value: T
}

/**
 * Samples the blocks from `oldest` on. Returns undefined if there is none.
 *
 * @param oldest the first block for which the node has the body and the receipts
 */
export async function sampleChain(oldest: number, deps: Deps): Promise<ChainSample | undefined> {
  const { reader, compress } = deps

  // Leave out block 0, whose timestamp is arbitrary.
  const first = Math.max(1, oldest)
  const head = await orMissing(reader.header())
  if (head === undefined || head.number < first) return undefined

  const from = await findStartOfDay(first, head, deps)
  const headers = await readHeaders({ from, to: head.number }, deps)
  if (headers.length === 0) return undefined
  const weight = mean(capOutlier(headers.map(weightOf)))

  const blocks = await drawBlocks(headers, { count: BLOCKS_MAX, read: reader.contents }, deps)
  const contents = scaleTo(weight, blocks, (frame) => ({
    blocks: estimateBlockBytes(frame, compress),
    frame: encodeBlockFrame(frame, compress).length,
    items: countItems(frame),
  }))

  // Look up the head again, because a fast chain may have pruned the state of the old one by now.
  const to = (await orMissing(reader.header()))?.number ?? head.number
  const newest = await readHeaders({ from: Math.max(from, to - PROVABLE_BLOCKS + 1), to }, deps)
  const proven = await drawBlocks(newest, { count: PROVEN_MAX, read: reader.prove }, deps)
  const frames = proven.map(({ value }) => value)
  const changeBytes = estimateChangeBytes(frames, compress)
  const provenItems = scaleTo(weight, proven, (frame) => ({ items: countItems(frame) }))
  const itemsRatio = contents && provenItems ? contents.items / provenItems.items : 1
  const changes = scaleTo(weight * itemsRatio, proven, (frame, i) => ({
    ...(changeBytes[i] as ChangeBytes),
    frame: encodeFrame(frame, compress).length - encodeBlockFrame(frame, compress).length,
  }))

  // Empty blocks do not show what transactions change.
  const isTypical = proven.some(({ header }) => header.gasUsed > 0n) || weight < 2 * EMPTY_WEIGHT
  const pace = steadyPace(headers)
  return {
    sampled: { from, to: head.number, headers: headers.length, blocks: blocks.length, proven: proven.length },
    timestamp: head.timestamp,
    blockTimeMs: pace && pace.seconds >= TIMED_SECONDS_MIN ? (1_000 * pace.seconds) / pace.blocks : undefined,
    gas: weight - EMPTY_WEIGHT,
    contents,
    changes: isTypical ? changes : undefined,
  }
}

/** Returns the first block of the day before `head`, by bisection. A block that the node lacks counts as older. */
async function findStartOfDay(first: number, head: Header, { reader, clock }: Deps): Promise<number> {
  const endMs = clock.nowMs() + STEP_MS_MAX
  let low = Math.max(first, head.number - RANGE_BLOCKS.max + 1)
  let high = Math.max(first, head.number - RANGE_BLOCKS.min + 1)

  while (low < high && clock.nowMs() < endMs) {
    const middle = Math.floor((low + high) / 2)
    const header = await orMissing(reader.header(middle))
    if (header !== undefined && header.timestamp > head.timestamp - DAY_SECONDS) high = middle
    else low = middle + 1
  }
  return high
}

/** Reads all headers of a short range, or headers from all over a long one. Returns them in ascending order. */
async function readHeaders(
  { from, to }: { readonly from: number; readonly to: number },
  { reader, clock }: Deps,
): Promise<Header[]> {
  const endMs = clock.nowMs() + STEP_MS_MAX
  const length = Math.max(0, to - from + 1)
  const offsets =
    length <= HEADERS_MAX
      ? Array.from({ length }, (_, i) => length - 1 - i)
      : spread(HEADERS_MAX).map((share) => Math.floor(share * length))

  const headers: Header[] = []
  for (const offset of new Set(offsets)) {
    if (clock.nowMs() >= endMs) break
    const header = await orMissing(reader.header(from + offset))
    if (header !== undefined) headers.push(header)
  }
  return headers.sort((a, b) => a.number - b.number)
}

/** Draws `count` times from the blocks, in proportion to their weight, and reads each drawn block once. */
async function drawBlocks<T>(
  headers: readonly Header[],
  { count, read }: { readonly count: number; readonly read: (header: Header) => Promise<T | undefined> },
  { clock }: Deps,
): Promise<Draw<T>[]> {
  if (headers.length === 0) return []

  // Never draw a block that is far larger than all others, because it says little and costs the node much.
  const weights = headers.map(weightOf)
  let total = 0
  const ends = capOutlier(weights).map((capped, i) => (total += capped === weights[i] ? capped : 0))
  const drawn = spread(count).map((share) => headers[ends.findIndex((end) => end > share * total)] as Header)

  const endMs = clock.nowMs() + STEP_MS_MAX
  const draws: Draw<T>[] = []
  let gas = 0
  for (const [header, { length: times }] of Map.groupBy(drawn, (each) => each)) {
    if (clock.nowMs() >= endMs || gas >= STEP_GAS_MAX) break
    gas += Number(header.gasUsed)
    const value = await orMissing(read(header))
    if (value !== undefined) draws.push({ header, times, value })
  }
  return draws
}

/** Scales the figures of the drawn blocks to a block of this weight. Returns undefined without any. */
function scaleTo<T, Key extends string>(
  weight: number,
  draws: readonly Draw<T>[],
  measure: (value: T, index: number) => Record<Key, number>,
): Record<Key, number> | undefined {
  const figures = draws.map(({ value }, i) => measure(value, i))
  if (figures[0] === undefined) return undefined

  const scale = (key: Key): number => {
    const rates = capOutlier(draws.map(({ header }, i) => (figures[i]?.[key] as number) / weightOf(header)))
    return weight * mean(draws.flatMap(({ times }, i) => new Array<number>(times).fill(rates[i] as number)))
  }
  const keys = Object.keys(figures[0]) as Key[]
  return Object.fromEntries(keys.map((key) => [key, scale(key)])) as Record<Key, number>
}

/** Counts what changes state in a block: the block itself, its transactions, and the actions that logs stand for. */
function countItems({ receipts }: BlockFrame): number {
  return receipts.reduce((sum, { logs }) => sum + 1 + logs.length, 1)
}

function weightOf({ gasUsed }: Header): number {
  return Number(gasUsed) + EMPTY_WEIGHT
}

/**
 * Returns numbers from 0 to 1 of which every prefix is evenly spread. Unlike equal steps, they do not fall in
 * with a rhythm of the chain, such as five blocks to a second.
 */
function spread(count: number): number[] {
  return Array.from({ length: count }, (_, i) => ((i + 1) * GOLDEN_RATIO) % 1)
}

/** Lowers the largest of three or more values if it is far above the others, so that one odd block does not decide. */
function capOutlier(values: readonly number[]): readonly number[] {
  const [, second, third] = values.toSorted((a, b) => b - a)
  if (second === undefined || third === undefined || second <= 0) return values
  return values.map((value) => Math.min(value, OUTLIER_FACTOR * second))
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

/** Treats a block that the node fails to serve like one that it lacks. */
async function orMissing<T>(reading: Promise<T | undefined>): Promise<T | undefined> {
  try {
    return await reading
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}
