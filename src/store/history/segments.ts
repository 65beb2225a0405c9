/**
 * Partitions state history into segments: aligned block ranges whose number prefixes each history key. New
 * rows go into short segments, so that the rows of a block share pages and pruning frees whole pages.
 * However, a reader searches every segment from its block up to the head, and an archive would have very
 * many.
 *
 * So while the applier is idle, it compacts several old segments into a wider one, and later into wider ones
 * still (*widening*). There are four *levels* of segments, with 16, 128, 1,024 and 8,192 blocks. A reader
 * then searches a few short segments near the head and a few wide ones further back. A key's older changes
 * move first, so during a move a reader checks the wider segment first.
 */
import { assert } from '#base/lib/assert.ts'
import { compareBytes, concatBytes } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, putU32, u32 } from '#store/codec/bytes.ts'
import { taggedBytes } from '#store/rows/rows.ts'
import { findEntry, STATE_HISTORY, TRIE_HISTORY, valueOf } from './history-runs.ts'
import { moveToRun, rowIn } from './runs.ts'

/** Log2 of the number of blocks per segment, for each level. */
const SHIFTS = [4, 7, 10, 13] as const
export const LEVELS = SHIFTS.length
/** The distance between the segment numbers of two levels. A segment number has its level in the top four bits. */
const LEVEL_AT = 2 ** 28

/** A level is used only if the history spans at least this many of its segments. */
const RETAINED_SEGMENTS_MIN = 2

export type HistoryTable = 'history' | 'trieHistory'

/** The progress of compacting history into wider segments. It is part of the store's status. */
export interface Widening {
  /**
   * One block number for each level above the first, in ascending order of levels. Rows of blocks below it
   * are at that level or a higher one.
   */
  readonly from: readonly number[]
  /** The level into which rows are being moved, starting at its block in `from`; 0 for none. */
  readonly moving: number
  /**
   * The block below which trie history is *keyed*: it has a row of `trieHistory` for each changed trie node,
   * and is thereby sorted by key within segments, like state history. From this block on, it is still in the
   * per-block rows of `trieChanges`.
   */
  readonly keyed: number
}

export const NOT_WIDENED: Widening = { from: [0, 0, 0], moving: 0, keyed: 0 }

const SEGMENT_BYTES = 4
const BLOCK_BYTES = 4

/**
 * Builds the history key of a changed key: `segment 4 ‖ tagged ‖ block 4`, with sizes in bytes. New rows are
 * written at level 0.
 *
 * @param tagged a hashed state key after a byte for its kind or, in trie history, the position of a trie node
 */
export function historyKey(tagged: Uint8Array, block: number, level = 0): Uint8Array {
  const key = new Uint8Array(SEGMENT_BYTES + tagged.length + BLOCK_BYTES)
  putU32(key, 0, segmentOf(block, level))
  for (let i = 0; i < tagged.length; i++) key[SEGMENT_BYTES + i] = tagged[i] as number
  putU32(key, SEGMENT_BYTES + tagged.length, block)
  return key
}

/** Returns the key prefix of the level 0 segment, to which a block's history is first written. */
export function newestRun(block: number): Uint8Array {
  return u32(segmentOf(block, 0))
}

/** Returns the key of a state history row whose segment ends at or below `block`, if there is one. */
export function findPrunableRow(tx: Pick<ReadTx, 'seek'>, block: number): Uint8Array | undefined {
  for (let level = 0; level < LEVELS; level++) {
    const key = tx.seek('history', u32(segmentOf(0, level)))?.key
    if (key === undefined) break
    if (getU32(key, 0) < segmentOf(block + 1, level)) return key.slice()
  }
  return undefined
}

/** Returns the number of the segment that contains a block at a level. */
function segmentOf(block: number, level: number): number {
  return level * LEVEL_AT + (block >>> (SHIFTS[level] as number))
}

/** Returns the number of blocks per segment at a level. */
function blocksOf(level: number): number {
  return 2 ** (SHIFTS[level] as number)
}

/** Returns the level of a block's rows. During a move, some of them are already one level higher. */
function levelOf(block: number, { from }: Widening): number {
  let level = 0
  while (level < from.length && block < (from[level] as number)) level++
  return level
}

/** Returns the first block of the next segment to fill at a level. */
function nextOf(level: number, { from }: Widening): number {
  return from[level - 1] as number
}

/**
 * Looks up the value of a key at block `number`, which is the previous value recorded by its first later
 * change.
 *
 * @param probe a {@link historyKey} for the key; its segment and block are overwritten
 * @returns a view that is valid until the next call, or undefined if the key has not changed up to the head
 */
export function valueBefore(
  tx: Pick<ReadTx, 'seek'>,
  table: HistoryTable,
  probe: Uint8Array,
  { number, head, widening }: { readonly number: number; readonly head: number; readonly widening: Widening },
): Uint8Array | undefined {
  let block = number + 1
  putU32(probe, probe.length - BLOCK_BYTES, block)

  const movingLevel = widening.moving
  let hasSearchedMoving = movingLevel === 0
  while (block <= head) {
    const level = levelOf(block, widening)

    // On reaching the segments that are being moved, first search their target once, because it has the older changes.
    if (!hasSearchedMoving && level === movingLevel - 1 && block < movingEnd(widening)) {
      hasSearchedMoving = true
      const moved = firstOf(tx, table, probe, segmentOf(block, movingLevel))
      if (moved !== undefined) return moved
    }

    // Search the block's own segment, and continue at the first block of the next one.
    const found = firstOf(tx, table, probe, segmentOf(block, level))
    if (found !== undefined) return found
    block = ((block >>> (SHIFTS[level] as number)) + 1) * blocksOf(level)
  }
  return undefined
}

/** Lists the segments of state history that may have changes of the blocks after `number`. */
export function segmentsAfter(tx: Pick<ReadTx, 'seek'>, number: number): number[] {
  const segments: number[] = []
  for (let level = 0; level < LEVELS; level++)
    for (let next = segmentOf(number + 1, level); ; next++) {
      const row = tx.seek('history', u32(next))
      if (row === undefined || getU32(row.key, 0) >= segmentOf(0, level + 1)) break
      next = getU32(row.key, 0)
      segments.push(next)
    }
  return segments
}

/** Yields the tagged key of each entry in a segment of state history, in order, from the tagged key `from` on. */
export function* keysInSegment(
  tx: Pick<ReadTx, 'seek' | 'next'>,
  segment: number,
  from: Uint8Array,
): Generator<Uint8Array> {
  const run = u32(segment)
  for (let row = tx.seek('history', concatBytes(run, from)); row && rowIn(run, row); row = tx.next('history'))
    for (const entry of STATE_HISTORY.unpack(row))
      if (compareBytes(entry, from) >= 0) yield entry.subarray(0, taggedBytes(entry, 0))
}

/** Returns the first block after the segment that a move in progress is filling. */
function movingEnd(widening: Widening): number {
  return nextOf(widening.moving, widening) + blocksOf(widening.moving)
}

/** Estimates how many segments {@link valueBefore} searches for a key that has not changed. */
export function countSegments({ number, head, widening }: Parameters<typeof valueBefore>[3]): number {
  let count = 0
  let below = head + 1
  for (let level = 0; level < LEVELS; level++) {
    const from = Math.min(below, Math.max(number + 1, widening.from[level] ?? 0))
    count += Math.ceil((below - from) / blocksOf(level))
    below = from
  }
  return count
}

/** Returns the previous value of the key's first change in one segment, at or after the probe's block. */
function firstOf(
  tx: Pick<ReadTx, 'seek'>,
  table: HistoryTable,
  probe: Uint8Array,
  segment: number,
): Uint8Array | undefined {
  putU32(probe, 0, segment)
  if (table === 'history') {
    const entry = findEntry(tx, probe, probe.length - SEGMENT_BYTES - BLOCK_BYTES)
    return entry && valueOf(entry)
  }

  // Trie history has one row per entry. Accept the row if its key differs from the probe only in the block.
  const row = tx.seek(table, probe)
  if (row?.key.length !== probe.length) return undefined
  for (let i = 0; i < probe.length - BLOCK_BYTES; i++) if (row.key[i] !== probe[i]) return undefined
  return row.value
}

/**
 * Removes the row of trie history for one trie node and block, at any level. Returns false if there is none.
 */
export function removeHistory(
  tx: WriteTx,
  tagged: Uint8Array,
  { block, widening }: { readonly block: number; readonly widening: Widening },
): boolean {
  const level = levelOf(block, widening)
  const key = historyKey(tagged, block, level)
  // Almost always the row is at the level of its block, so the other levels are computed only if needed.
  if (tx.remove('trieHistory', key)) return true
  return otherLevels(level).some((other) => {
    putU32(key, 0, segmentOf(block, other))
    return tx.remove('trieHistory', key)
  })
}

/**
 * Lists the other levels at which a row can be: one higher during a move, or lower if its segment was skipped
 * because it was partly pruned.
 */
function otherLevels(level: number): number[] {
  const below = Array.from({ length: level }, (_, i) => level - 1 - i)
  return [level + 1, ...below].filter((each) => each < LEVELS)
}

/**
 * Returns the block below which trie history must be keyed (see `Widening.keyed`) before rows can be moved.
 * That is the end of the level 1 segment that is being filled or, if none is, the start of the next one.
 */
export function keyedTo(widening: Widening): number {
  return widening.moving === 1 ? nextOf(1, widening) + blocksOf(1) : nextOf(1, widening)
}

/**
 * Plans the next move, unless one is in progress. It selects the lowest level whose next segment meets three
 * conditions: the history is at least twice as long as the segment, the level below has all of the segment's
 * blocks, and the segment ends at least a quarter of its length below the finalized block.
 *
 * `historyFrom` is the oldest block that is not pruned, and `merged` the newest whose history has been
 * written.
 */
export function nextWidening(
  widening: Widening,
  { finalized, historyFrom, merged }: Readonly<Record<'finalized' | 'historyFrom' | 'merged', number>>,
): Widening {
  const { from, moving, keyed } = widening
  if (moving > 0) return widening

  // For each level, skip the segments that are already pruned.
  const passed = from.map((next, i) => {
    const blocks = blocksOf(i + 1)
    return Math.max(next, Math.floor(historyFrom / blocks) * blocks)
  })

  // Select the lowest level whose next segment meets the three conditions.
  const ready = passed.findIndex((next, i) => {
    const blocks = blocksOf(i + 1)
    const below = i === 0 ? merged + 1 : (passed[i - 1] as number)
    // Rows that will be pruned soon are not worth moving.
    const isKeptLong = finalized - historyFrom >= RETAINED_SEGMENTS_MIN * blocks
    return isKeptLong && next + blocks <= Math.min(below, finalized + 1 - blocks / 4)
  })

  // If no level is ready, `ready` is -1, and so `moving` stays 0.
  return { from: passed, moving: ready + 1, keyed: Math.max(keyed, passed[0] as number) }
}

/** Moves about `rowsMax` entries into the segment that {@link nextWidening} selected. */
export function widen(tx: WriteTx, widening: Widening, rowsMax: number): Widening {
  const { from, moving, keyed } = widening
  assert(moving > 0, 'a segment must be selected before rows are moved')
  assert(keyed >= keyedTo(widening), 'trie history must be keyed before rows are moved')

  const first = nextOf(moving, widening)
  const narrow = blocksOf(moving - 1)
  const runs = {
    from: Array.from({ length: blocksOf(moving) / narrow }, (_, i) =>
      u32(segmentOf(first + i * narrow, moving - 1)),
    ),
    to: u32(segmentOf(first, moving)),
  }

  // Move state history first, and then trie history.
  if (moveToRun(tx, STATE_HISTORY, runs, rowsMax) > 0) return widening
  if (moveToRun(tx, TRIE_HISTORY, runs, rowsMax) > 0) return widening

  // Nothing was left to move, so the segment is complete.
  return {
    from: from.map((next, i) => (i === moving - 1 ? next + blocksOf(moving) : next)),
    moving: 0,
    keyed,
  }
}
