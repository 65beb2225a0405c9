/**
 * Decides where a row of history is stored. New rows go into short stretches of blocks, so that the rows of a
 * block share pages and pruning empties whole pages. But a reader searches one stretch after another, from
 * its block up to the head, and an archive has very many stretches.
 *
 * So, while the applier is idle, the rows of several old stretches move into one wider stretch, and later
 * into even wider ones. A reader then searches a few short stretches near the head and a few wide ones
 * further back. A key's older changes move first, so a reader asks the wider stretch first.
 */
import { assert } from '#lib/assert.ts'
import type { ReadTx, WriteTx } from '#io/storage/key-value.ts'
import { getU32, putU32, u32 } from '#store/codec/bytes.ts'
import { findEntry, STATE_HISTORY, TRIE_HISTORY, valueOf } from '#store/history/history-runs.ts'
import { moveToRun } from '#store/history/runs.ts'

/** Blocks in a stretch of each level, as exponents of two. */
const SHIFTS = [4, 7, 10, 13] as const
export const LEVELS = SHIFTS.length
const LEVEL_AT = 2 ** 28

/** A level is used only if the history is at least this many stretches long. */
const KEPT_STRETCHES = 2

export type HistoryTable = 'history' | 'trieHistory'

/** The progress of widening; part of the store's status. */
export interface Widening {
  /**
   * One block number for each level above the first, in ascending order of levels. Rows of blocks below it
   * are at that level or a higher one.
   */
  readonly from: readonly number[]
  /** The level into which rows are being moved, starting at its block in `from`; 0 for none. */
  readonly moving: number
  /**
   * Below this block, the trie's history has one row for each key. From this block on, it is still in the
   * rows of `trieChanges`.
   */
  readonly keyed: number
}

export const NOT_WIDENED: Widening = { from: [0, 0, 0], moving: 0, keyed: 0 }

const STRETCH_BYTES = 4
const BLOCK_BYTES = 4

/**
 * `stretch 4 ‖ tagged key ‖ block 4`: the key of the history row for a changed key. New rows are written at
 * level 0.
 */
export function historyKey(tagged: Uint8Array, block: number, level = 0): Uint8Array {
  const key = new Uint8Array(STRETCH_BYTES + tagged.length + BLOCK_BYTES)
  putU32(key, 0, stretchOf(block, level))
  for (let i = 0; i < tagged.length; i++) key[STRETCH_BYTES + i] = tagged[i] as number
  putU32(key, STRETCH_BYTES + tagged.length, block)
  return key
}

/** The run that gets the history of a block when it is merged. */
export function newestRun(block: number): Uint8Array {
  return u32(stretchOf(block, 0))
}

/** The key of a row of the state's history whose stretch ends at or below `block`. */
export function rowOfOldStretch(tx: Pick<ReadTx, 'seek'>, block: number): Uint8Array | undefined {
  for (let level = 0; level < LEVELS; level++) {
    const key = tx.seek('history', u32(stretchOf(0, level)))?.key
    if (key === undefined) break
    if (getU32(key, 0) < stretchOf(block + 1, level)) return key.slice()
  }
  return undefined
}

function stretchOf(block: number, level: number): number {
  return level * LEVEL_AT + (block >>> (SHIFTS[level] as number))
}

function blocksOf(level: number): number {
  return 2 ** (SHIFTS[level] as number)
}

/** The level of a block's rows. During a move, some of them are already one level higher. */
function levelOf(block: number, { from }: Widening): number {
  let level = 0
  while (level < from.length && block < (from[level] as number)) level++
  return level
}

/** The first block of the next stretch to fill at a level. */
function nextOf(level: number, { from }: Widening): number {
  return from[level - 1] as number
}

/**
 * The value of a key at block `number`: the previous value in the first later change. Undefined where the key
 * did not change up to the head. Valid until the next call.
 * @param probe a {@link historyKey} for the key; its stretch and block are overwritten
 */
export function valueBefore(
  tx: Pick<ReadTx, 'seek'>,
  table: HistoryTable,
  probe: Uint8Array,
  { number, head, widening }: { readonly number: number; readonly head: number; readonly widening: Widening },
): Uint8Array | undefined {
  let block = number + 1
  putU32(probe, probe.length - BLOCK_BYTES, block)
  const up = widening.moving
  let isMovingPassed = up === 0
  while (block <= head) {
    const level = levelOf(block, widening)
    if (!isMovingPassed && level === up - 1 && block < nextOf(up, widening) + blocksOf(up)) {
      isMovingPassed = true
      const moved = firstOf(tx, table, probe, stretchOf(block, up))
      if (moved !== undefined) return moved
    }
    const found = firstOf(tx, table, probe, stretchOf(block, level))
    if (found !== undefined) return found
    block = ((block >>> (SHIFTS[level] as number)) + 1) * blocksOf(level)
  }
  return undefined
}

/** About how many stretches {@link valueBefore} searches for a key that did not change. */
export function countStretches({ number, head, widening }: Parameters<typeof valueBefore>[3]): number {
  let count = 0
  let below = head + 1
  for (let level = 0; level < LEVELS; level++) {
    const from = Math.min(below, Math.max(number + 1, widening.from[level] ?? 0))
    count += Math.ceil((below - from) / blocksOf(level))
    below = from
  }
  return count
}

/** Every stretch that may have rows of the blocks above `number`. */
export function stretchesAbove({ number, head, widening }: Parameters<typeof valueBefore>[3]): number[] {
  const up = widening.moving
  const stretches = up === 0 ? [] : [stretchOf(nextOf(up, widening), up)]
  for (let block = number + 1; block <= head; ) {
    const level = levelOf(block, widening)
    stretches.push(stretchOf(block, level))
    block = ((block >>> (SHIFTS[level] as number)) + 1) * blocksOf(level)
  }
  return stretches
}

function firstOf(
  tx: Pick<ReadTx, 'seek'>,
  table: HistoryTable,
  probe: Uint8Array,
  stretch: number,
): Uint8Array | undefined {
  putU32(probe, 0, stretch)
  if (table === 'history') {
    const entry = findEntry(tx, probe, probe.length - STRETCH_BYTES - BLOCK_BYTES)
    return entry && valueOf(entry)
  }
  const row = tx.seek(table, probe)
  if (row?.key.length !== probe.length) return undefined
  for (let i = 0; i < probe.length - BLOCK_BYTES; i++) if (row.key[i] !== probe[i]) return undefined
  return row.value
}

/** Removes the trie's history of a key and block at any level. Returns false where there is none. */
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
    putU32(key, 0, stretchOf(block, other))
    return tx.remove('trieHistory', key)
  })
}

/**
 * The other levels where a row can be. It is one level higher during a move, and lower if its stretch was
 * skipped because it was partly pruned.
 */
function otherLevels(level: number): number[] {
  const below = Array.from({ length: level }, (_, i) => level - 1 - i)
  return [level + 1, ...below].filter((each) => each < LEVELS)
}

/** The trie's history must have rows for each key up to this block before rows are moved. */
export function keyedTo(widening: Widening): number {
  return widening.moving === 1 ? nextOf(1, widening) + blocksOf(1) : nextOf(1, widening)
}

/** Decides the next move: skips pruned stretches, and selects one that is old enough. */
export function nextWidening(
  widening: Widening,
  { finalized, historyFrom, merged }: Readonly<Record<'finalized' | 'historyFrom' | 'merged', number>>,
): Widening {
  const { from, moving, keyed } = widening
  if (moving > 0) return widening
  const passed = from.map((next, i) => {
    const blocks = blocksOf(i + 1)
    return Math.max(next, Math.floor(historyFrom / blocks) * blocks)
  })
  const ready = passed.findIndex((next, i) => {
    const blocks = blocksOf(i + 1)
    const below = i === 0 ? merged + 1 : (passed[i - 1] as number)
    // Rows that will be pruned soon are not worth moving.
    const isKeptLong = finalized - historyFrom >= KEPT_STRETCHES * blocks
    return isKeptLong && next + blocks <= Math.min(below, finalized + 1 - blocks / 4)
  })
  return { from: passed, moving: ready + 1, keyed: Math.max(keyed, passed[0] as number) }
}

/** Moves about `rowsMax` entries into the stretch that {@link nextWidening} selected. */
export function widen(tx: WriteTx, widening: Widening, rowsMax: number): Widening {
  const { from, moving, keyed } = widening
  assert(moving > 0, 'a stretch is selected before rows are moved')
  assert(keyed >= keyedTo(widening), 'the history of the trie is keyed before rows are moved')
  const [first, narrow] = [nextOf(moving, widening), blocksOf(moving - 1)]
  const runs = {
    from: Array.from({ length: blocksOf(moving) / narrow }, (_, i) =>
      u32(stretchOf(first + i * narrow, moving - 1)),
    ),
    to: u32(stretchOf(first, moving)),
  }
  if (moveToRun(tx, STATE_HISTORY, runs, rowsMax) > 0 || moveToRun(tx, TRIE_HISTORY, runs, rowsMax) > 0)
    return widening
  return {
    from: from.map((next, i) => (i === moving - 1 ? next + blocksOf(moving) : next)),
    moving: 0,
    keyed,
  }
}
