/**
 * Builds the log index from stored logs while the applier is idle. The index covers blocks up to
 * `Status.indexed`. A *term* is a log's address, or one of its topics with its position, and a *posting*
 * records that a log has a term. A *run* holds the sorted postings of a range of blocks (posting-runs.ts).
 *
 * Each block first gets a run of its own. Runs are later joined into *wider* ones, of 16 and then 128 blocks,
 * so that a query needs one search per 128 blocks.
 */
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import type { ReadTx, Row, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from '#store/codec/bytes.ts'
import { LOG_ADDRESS_AT, LOG_FIXED_BYTES } from '#store/codec/receipt.ts'
import type { Status } from '#store/meta.ts'
import { takeFromRun } from '#store/history/runs.ts'
import { ADDRESS, termHash } from './log-term.ts'
import {
  firstRunFrom,
  isOfBlock,
  packPostings,
  postingOf,
  POSTINGS,
  RUN_BLOCKS,
  runOf,
} from './posting-runs.ts'

/**
 * A wider run is formed only once the index has passed its first block by this multiple of its width. For
 * example, blocks 0 to 127 are joined once block 1.25 × 128 = 160 is indexed.
 */
const JOIN_DEPTH_RATIO = 1.25

type Seeks = Pick<ReadTx, 'seek' | 'next'>
type Puts = Pick<WriteTx, 'put'>

/** Writes the postings of a block whose logs are stored. Returns their number. */
export function indexBlock(tx: WriteTx, block: number): number {
  const postings: number[] = []
  visitTerms(tx, block, (term, logIndex) => postings.push(postingOf(term, block, logIndex)))
  return putPostings(tx, block, postings)
}

/** Writes the same rows as {@link indexBlock}, without reading the store. */
export function indexReceipts(into: Puts, block: number, receipts: readonly Pick<Receipt, 'logs'>[]): void {
  const postings = receipts
    .flatMap(({ logs }) => logs)
    .flatMap(({ address, topics }, logIndex) =>
      [address, ...topics].map((term, i) => postingOf(termHash(ADDRESS + i, term), block, logIndex)),
    )
  putPostings(into, block, postings)
}

/** Sorts and deduplicates `postings` in place, and writes them as the block's own run. Returns their number. */
function putPostings(tx: Puts, block: number, postings: number[]): number {
  const sorted = new Float64Array(postings).sort()
  postings.length = 0
  for (let i = 0; i < sorted.length; i++)
    if (i === 0 || sorted[i] !== sorted[i - 1]) postings.push(sorted[i] as number)

  packPostings(tx, runOf(0, block), postings)
  return postings.length
}

/** Removes the postings of a block. */
export function unindexBlock(tx: WriteTx, block: number): void {
  for (const level of RUN_BLOCKS.keys())
    takeFromRun(tx, POSTINGS, runOf(level, block), (posting) => isOfBlock(posting, block))
}

/**
 * Deletes the runs that end below `block`, and returns the number of their rows. A wider run may keep
 * postings of pruned blocks, which searches skip.
 */
export function prunePostings(tx: WriteTx, block: number): number {
  let rows = 0
  for (const [level, blocks] of RUN_BLOCKS.entries()) {
    while (firstRunFrom(tx, level, 0) + blocks <= block) {
      const oldest = tx.seek('postings', runOf(level, 0)) as Row
      tx.remove('postings', oldest.key.slice())
      rows++
    }
  }
  return rows
}

/**
 * Selects the next runs to join into a wider one, or returns undefined if none is due. All blocks of the
 * wider run must be indexed, and far enough below the head that they are rarely undone.
 */
export function runsToJoin(
  tx: Seeks,
  { chainFrom, olderBlocks, indexed }: Readonly<Status>,
): { readonly from: readonly Uint8Array[]; readonly to: Uint8Array } | undefined {
  for (let level = 0; level + 1 < RUN_BLOCKS.length; level++) {
    const [narrow, wide] = RUN_BLOCKS.slice(level) as [number, number]

    // Find the oldest narrow run, skipping a wide range that starts below the store's oldest block. That
    // block is `chainFrom`, the store's original first block, less the `olderBlocks` that have been added
    // below it.
    const found = firstRunFrom(tx, level, Math.ceil((chainFrom - olderBlocks) / wide) * wide)
    const first = Math.floor(found / wide) * wide
    if (first + JOIN_DEPTH_RATIO * wide > indexed) continue

    const from = Array.from({ length: wide / narrow }, (_, i) => runOf(level, first + i * narrow))
    return { from, to: runOf(level + 1, first) }
  }
  return undefined
}

/** Calls `visit` with the term hash of the address and of each topic, for all stored logs of a block. */
function visitTerms(tx: Seeks, block: number, visit: (term: number, logIndex: number) => unknown): void {
  for (let row = tx.seek('logs', u32(block)); row !== undefined; row = tx.next('logs')) {
    if (getU32(row.key, 0) !== block) break

    // A long log spans several rows. Read only its first, which has the address and the topics.
    const isFirstPart = row.key[8] === 0 && row.key[9] === 0
    if (!isFirstPart) continue

    const index = getU32(row.key, 4)
    const { value } = row
    visit(termHash(ADDRESS, value, LOG_ADDRESS_AT, LOG_FIXED_BYTES), index)
    for (let topic = 0; topic < (value[0] as number); topic++) {
      const from = LOG_FIXED_BYTES + 32 * topic
      visit(termHash(ADDRESS + 1 + topic, value, from, from + 32), index)
    }
  }
}
