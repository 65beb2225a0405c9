/**
 * The state history window: how far back state can be read. The operator sets it as a block count or a span
 * of chain time, either of which may have a size limit, as a size alone, or as everything. The history of
 * unfinalized blocks is always kept, because they may have to be undone. This file also measures the block
 * time, which converts time to blocks.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { isPlausibleBlockTime, medianGapMs, steadyPace } from '#ethereum/chain/header/timestamps.ts'
import { assertStored } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'
import type { StoreView } from '#store/store-view.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

/** If history is too large, this many blocks are dropped before its size is checked again. */
const BLOCKS_AT_ONCE = 16
/** Block time assumed if neither the store nor the feed shows it: that of the fastest chains. */
const LEAST_BLOCK_SECONDS = 0.2
/**
 * A store that catches up from far behind builds history for the feed's newest records, up to this many times the
 * window's size limit. A block's sealed history is no smaller than that share of its records.
 */
export const FEED_BYTES_PER_HISTORY_BYTE = 4
/** The blocks over which the block time is measured for the window. */
const SAMPLE_BLOCKS = 100
/** The blocks over which the median block time is measured. */
const MEDIAN_BLOCKS = 16
/** How many of the feed's newest records are searched for blocks. On mainnet most of them are heartbeats. */
const SAMPLE_RECORDS = 512
/** How many of those blocks are decoded. */
const SAMPLE_FRAMES = 16

/** The shortest window, which equals geth's. It is enough for a store that serves no state to callers. */
export const SHORTEST_WINDOW = { kind: 'blocks', blocks: 128 } as const satisfies Horizon

/**
 * The part of a store view that the window depends on. `historyFrom` is the oldest block whose state is
 * readable, and `chainFrom` is the oldest whose header is.
 */
export type Reads = Pick<StoreView, 'heads' | 'historyFrom' | 'chainFrom' | 'header'>

/**
 * Returns the oldest block whose state must be kept: the start of the window (`horizon`), or the finalized
 * block if that is older. It is never a block that is already pruned.
 * @param historyBytes returns the current size of the history
 */
export function oldestRetained(horizon: Horizon, storeView: Reads, historyBytes: () => number): number {
  const { heads, historyFrom } = storeView
  return Math.max(historyFrom, Math.min(heads.finalized.number, wanted(horizon, storeView, historyBytes)))
}

/**
 * Returns the oldest block within the window's length, regardless of finality. While the history exceeds its
 * size limit, the result is at least `BLOCKS_AT_ONCE` above the oldest block that is kept now.
 */
function wanted(horizon: Horizon, storeView: Reads, historyBytes: () => number): number {
  const bytesMax = sizeLimitOf(horizon)
  const isTooLarge = bytesMax !== undefined && historyBytes() > bytesMax
  return Math.max(oldestByAge(horizon, storeView), isTooLarge ? storeView.historyFrom + BLOCKS_AT_ONCE : 0)
}

/**
 * Returns the block up to which the store may delete its own rows of sealed blocks, or 0. It keeps those of the shortest
 * window, so that it can undo as much as any store.
 */
export function sealedRowsTo({ sealed, heads }: Pick<StoreView, 'sealed' | 'heads'>): number {
  return Math.min(
    sealed?.to ?? 0,
    heads.finalized.number,
    Math.max(0, heads.head.number - SHORTEST_WINDOW.blocks),
  )
}

/** Returns the oldest block within the window's length. For a duration, it is none before `historyFrom`. */
export function oldestByAge(horizon: Horizon, storeView: Reads): number {
  const head = storeView.heads.head.number
  switch (horizon.kind) {
    case 'blocks':
      return head - horizon.blocks
    case 'time':
      return firstAfter(storeView, secondsOf(storeView, head) - horizon.seconds) - 1
    case 'bytes':
    case 'all':
      return storeView.historyFrom
  }
}

/**
 * Finds the first block above `historyFrom` whose timestamp is after `seconds`. Binary search works because
 * timestamps never decrease.
 */
function firstAfter(storeView: Reads, seconds: number): number {
  let low = storeView.historyFrom + 1
  let high = storeView.heads.head.number
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if (secondsOf(storeView, middle) > seconds) high = middle
    else low = middle + 1
  }
  return low
}

/**
 * Estimates, on the high side, how many blocks below the head need history in a store that is far behind.
 * @param blockSeconds the measured block time
 */
export function blocksWithHistory(horizon: Horizon, blockSeconds = LEAST_BLOCK_SECONDS): number {
  switch (horizon.kind) {
    case 'blocks':
      return horizon.blocks
    case 'time':
      return Math.ceil((2 * horizon.seconds) / blockSeconds) // twice, because the chain may have become faster
    case 'bytes':
    case 'all':
      return Number.POSITIVE_INFINITY
  }
}

/** Returns how many bytes of the feed's newest records a store that is far behind applies with history. */
export function feedBytesWithHistory(horizon: Horizon): number {
  return (sizeLimitOf(horizon) ?? Number.POSITIVE_INFINITY) * FEED_BYTES_PER_HISTORY_BYTE
}

/** Returns the recent block time in seconds, or undefined if the store has too few blocks. */
export function blockSecondsInStore(storeView: Reads): number | undefined {
  return blockSecondsOf(recentHeaders(storeView, SAMPLE_BLOCKS + 1))
}

/**
 * Returns the block time for timers: the median gap between recent headers, which a chain halt does not skew.
 * Undefined if the timestamps are unusable.
 */
export function headerBlockTimeMs(storeView: Reads): number | undefined {
  const ms =
    medianGapMs(recentHeaders(storeView, MEDIAN_BLOCKS).map(({ timestamp }) => 1_000 * timestamp)) ?? 0
  return isPlausibleBlockTime(ms) ? ms : undefined
}

/** Returns up to `count` headers that end at the head, without the store's first, whose timestamp may be arbitrary. */
function recentHeaders(storeView: Reads, count: number): Header[] {
  const { number } = storeView.heads.head
  const from = Math.max(storeView.chainFrom, number - count) + 1
  return Array.from({ length: number - from + 1 }, (_, i) => storeView.header(from + i) ?? []).flat()
}

/**
 * Measures the block time in the last records of a feed range. Returns undefined if they contain too few
 * blocks.
 */
export async function blockSecondsInFeed(
  range: { readonly from: number; readonly end: number },
  { feed, compress }: { readonly feed: RecordLog; readonly compress: Compressor },
  signal: AbortSignal,
): Promise<number | undefined> {
  // Find the newest frames that fit in a single record.
  const frames: Uint8Array[] = []
  const from = Math.max(range.from, range.end - SAMPLE_RECORDS)
  for await (const records of readRange(feed, from, range.end, signal))
    for (const { bytes } of records) {
      const { body } = decodeRecord(bytes)
      if (body.kind !== 'framePart' || body.count > 1) continue
      frames.push(body.bytes)
      if (frames.length > SAMPLE_FRAMES) frames.shift()
    }

  try {
    return blockSecondsOf(frames.map((bytes) => decodeFrame(bytes, compress).block.header))
  } catch (error) {
    if (error instanceof Fault) return undefined // the applier reports a bad frame if it needs it
    throw error
  }
}

/**
 * Returns the block time of these headers, without pauses, and on the low side. One second is subtracted, because
 * timestamps are whole seconds and their difference may be that much too long.
 */
function blockSecondsOf(headers: readonly Header[]): number | undefined {
  const pace = steadyPace(headers)
  return pace && pace.seconds > 1 ? (pace.seconds - 1) / pace.blocks : undefined
}

function secondsOf(storeView: Reads, number: number): number {
  const header = storeView.header(number)
  assertStored(header !== undefined, 'blocks from historyFrom to the head are stored')
  return header.timestamp
}
