/**
 * Builds the log index (posting-runs.ts) from stored logs while the applier is idle. The index covers blocks
 * up to `Status.indexed`. Each block first gets a run of its own. Runs are later joined into wider ones, so
 * that a query needs one search per 128 blocks.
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

/** Deletes the runs that end below `block`, and returns the number of their rows. Searches skip other pruned blocks. */
export function prunePostings(tx: WriteTx, block: number): number {
  let rows = 0
  for (const [level, blocks] of RUN_BLOCKS.entries())
    for (; firstRunFrom(tx, level, 0) + blocks <= block; rows++)
      tx.remove('postings', (tx.seek('postings', runOf(level, 0)) as Row).key.slice())
  return rows
}

/**
 * Selects the next runs to join. All blocks of the wider run must be indexed, and deep enough that undo is
 * rare.
 */
export function runsToJoin(
  tx: Seeks,
  { chainFrom, olderBlocks, indexed }: Readonly<Status>,
): { readonly from: readonly Uint8Array[]; readonly to: Uint8Array } | undefined {
  for (let level = 0; level + 1 < RUN_BLOCKS.length; level++) {
    const [narrow, wide] = RUN_BLOCKS.slice(level) as [number, number]
    const found = firstRunFrom(tx, level, Math.ceil((chainFrom - olderBlocks) / wide) * wide)
    const first = Math.floor(found / wide) * wide
    if (first + 1.25 * wide > indexed) continue
    const from = Array.from({ length: wide / narrow }, (_, i) => runOf(level, first + i * narrow))
    return { from, to: runOf(level + 1, first) }
  }
  return undefined
}

function visitTerms(tx: Seeks, block: number, visit: (term: number, logIndex: number) => unknown): void {
  for (let row = tx.seek('logs', u32(block)); row !== undefined; row = tx.next('logs')) {
    if (getU32(row.key, 0) !== block) break
    // The address and the topics are in a log's first part.
    if (row.key[8] !== 0 || row.key[9] !== 0) continue
    const index = getU32(row.key, 4)
    const { value } = row
    visit(termHash(ADDRESS, value, LOG_ADDRESS_AT, LOG_FIXED_BYTES), index)
    for (let topic = 0; topic < (value[0] as number); topic++) {
      const from = LOG_FIXED_BYTES + 32 * topic
      visit(termHash(ADDRESS + 1 + topic, value, from, from + 32), index)
    }
  }
}
