/**
 * Row layout of the log index, an inverted index from terms to logs. A *term* is a log's address, or one of
 * its topics with its position. A *posting* records that a log contains a term. A *run* holds the sorted
 * postings of 1, 16 or 128 blocks (*levels* 0 to 2) as big-endian doubles, whose bytes sort like their
 * values. An *epoch* is the aligned range of 128 blocks that a run of level 2 covers.
 *
 *     posting (53 bits) = term 30 ‖ block within the epoch 7 ‖ log index 16
 *     row key (bytes)   = 0xf0 + level ‖ first block 4 ‖ last posting 8
 */
import { concatBytes } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import { partitionPoint } from '#base/lib/partition-point.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, putU32 } from '#store/codec/bytes.ts'
import { PART_BYTES } from '#store/parts.ts'
import { fillingOrder, rowIn, type RunLayout } from '#store/history/runs.ts'

/** The number of blocks in an epoch. */
export const EPOCH_BLOCKS = 128
/** Blocks per run, for each level. */
export const RUN_BLOCKS: readonly number[] = [1, 16, EPOCH_BLOCKS]
/** The highest log index that a posting can hold. It also represents all higher indexes. */
export const ANY_LOG = 0xffff

/** The number of values of a posting's log index. */
const LOGS = ANY_LOG + 1
/** The first key byte of the runs at level 0. */
const FIRST_LEVEL = 0xf0
const POSTING_BYTES = 8
const ROW_POSTINGS = PART_BYTES / POSTING_BYTES

// The buffer in which rows are encoded and decoded. It is reused for each row.
const bytes = new Uint8Array(PART_BYTES)
const view = new DataView(bytes.buffer)

type Seeks = Pick<ReadTx, 'seek' | 'next'>

/** An inclusive range of blocks within one epoch. */
export interface BlockRange {
  readonly from: number
  readonly to: number
}

/** The layout of the runs of the log index. */
export const POSTINGS: RunLayout<number> = {
  table: 'postings',
  compare(a, b) {
    if (a < b) return -1
    return a > b ? 1 : 0
  },
  probe: keyOf,
  unpack({ value }) {
    bytes.set(value)
    const postings: number[] = []
    for (let at = 0; at < value.length; at += POSTING_BYTES) postings.push(view.getFloat64(at))
    return postings
  },
  pack: packPostings,
}

/**
 * Writes ascending postings as new rows of a run. `fillingOrder` writes every second row first, because LMDB
 * would leave pages half empty if they came in ascending order.
 */
export function packPostings(tx: Pick<WriteTx, 'put'>, run: Uint8Array, postings: readonly number[]): void {
  for (const row of fillingOrder(Math.ceil(postings.length / ROW_POSTINGS))) {
    const from = row * ROW_POSTINGS
    const count = Math.min(ROW_POSTINGS, postings.length - from)
    const key = keyOf(run, postings[from + count - 1] as number)
    for (let i = 0; i < count; i++) view.setFloat64(POSTING_BYTES * i, postings[from + i] as number)
    tx.put('postings', key, bytes.subarray(0, POSTING_BYTES * count))
  }
}

/**
 * Encodes a posting.
 *
 * @param term a 48-bit term hash, of which the highest 30 bits are kept
 */
export function postingOf(term: number, block: number, logIndex: number): number {
  const shortTerm = Math.floor(term / 2 ** 18)
  return (shortTerm * EPOCH_BLOCKS + (block % EPOCH_BLOCKS)) * LOGS + Math.min(logIndex, ANY_LOG)
}

/** Returns true if a posting belongs to this block. It must be from a run in the block's epoch. */
export function isOfBlock(posting: number, block: number): boolean {
  return Math.floor(posting / LOGS) % EPOCH_BLOCKS === block % EPOCH_BLOCKS
}

/** Returns the key prefix of the run that covers `block` at a level. */
export function runOf(level: number, block: number): Uint8Array {
  const run = new Uint8Array(5).fill(FIRST_LEVEL + level)
  putU32(run, 1, block - (block % (RUN_BLOCKS[level] as number)))
  return run
}

/**
 * Returns the first block of the first stored run at a level that covers `block` or a later one, or Infinity.
 */
export function firstRunFrom(tx: Seeks, level: number, block: number): number {
  const key = tx.seek('postings', runOf(level, block))?.key
  return key?.[0] === FIRST_LEVEL + level ? getU32(key, 1) : Number.POSITIVE_INFINITY
}

/**
 * Lists the stored runs that may hold postings of these blocks. While runs are being joined into one of the
 * next level, a block's postings can be in both.
 */
export function runsOf(tx: Seeks, { from, to }: BlockRange): Uint8Array[] {
  const runs: Uint8Array[] = []
  RUN_BLOCKS.forEach((blocks, level) => {
    for (let first = from; first <= to; first += blocks) {
      first = firstRunFrom(tx, level, first)
      if (first <= to) runs.push(runOf(level, first))
    }
  })
  return runs
}

/**
 * Visits the postings of ascending terms in one run. Terms that are in the same row share its read, so a long list costs at most
 * one pass over the run. `visit` must not read the store.
 */
export function visitPostings(
  tx: Seeks,
  run: Uint8Array,
  { terms, from, to, pace }: BlockRange & { readonly terms: readonly number[]; readonly pace: Pace },
  visit: (block: number, logIndex: number) => void,
): void {
  /** The number of postings of the current row, which is in `bytes`. */
  let count = 0
  const postingAt = (index: number): number => view.getFloat64(index * POSTING_BYTES)
  const load = (row: ReturnType<Seeks['seek']>): boolean => {
    if (row === undefined || !rowIn(run, row)) return false
    bytes.set(row.value)
    count = row.value.length / POSTING_BYTES
    return true
  }

  for (const term of terms) {
    pace()
    const least = postingOf(term, from, 0)
    const most = postingOf(term, to, ANY_LOG)
    const isInRow = count > 0 && least <= postingAt(count - 1)
    if (!isInRow && !load(tx.seek('postings', keyOf(run, least)))) return

    for (let at = partitionPoint(count, (index) => postingAt(index) < least); ; at++) {
      if (at === count) {
        if (!load(tx.next('postings'))) return
        at = 0
      }
      const posting = postingAt(at)
      if (posting > most) break

      // The distance from `least` has the block's offset from `from` in its high bits, and the log index in its low 16.
      const distance = posting - least
      visit(from + (distance >>> 16), distance & ANY_LOG)
    }
  }
}

/** Returns the key of the row in `run` that ends with this posting. */
function keyOf(run: Uint8Array, posting: number): Uint8Array {
  view.setFloat64(0, posting)
  return concatBytes(run, bytes.subarray(0, POSTING_BYTES))
}
