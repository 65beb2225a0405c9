/**
 * Writes the blocks of a snapshot as a run, which is a list of chunks in ascending order. Each row maps a
 * block number to a frame without a delta. Frames are used because every release can read all their versions.
 */
import { CHUNK_BYTES_MAX } from '#cluster/snapshot/limits.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import type { Run } from '#store/chunks/manifest.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import { u32 } from '#store/codec/bytes.ts'
import type { StoreView } from '#store/store-view.ts'
import { encodeBlockFrame } from '#cluster/feed/codec/frame.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import type { LayerDeps } from './layers.ts'
import { type PinnedBlock, storeMoved } from './pinned-block.ts'

/**
 * Size below which the previous snapshot's last chunk is rewritten together with the new blocks, so that
 * frequent snapshots do not leave many small chunks.
 */
const SMALL_BYTES = CHUNK_BYTES_MAX / 4

/**
 * Writes the store's blocks that the chunks of an earlier snapshot of the same chain lack, and returns the
 * combined run. If the store does not have the blocks that are missing above an earlier chunk, that chunk and
 * all older ones are left out.
 *
 * @param pinned the block of the new snapshot, with access to the store
 * @param before the block chunks of the earlier snapshot
 * @param start the feed's start block. The blocks up to it are written separately, by history.ts.
 */
export async function writeBlocks(
  pinned: PinnedBlock,
  { before, start }: { readonly before: Run; readonly start: number },
  { repository, step }: Omit<LayerDeps, 'base'>,
): Promise<Run> {
  // Find the oldest block that can be written: the store's oldest (`chainFrom`), but none up to the start
  // block.
  const oldest = pinned.read(({ chainFrom }) => Math.max(chainFrom, start + 1))
  const rows = (from: number, to: number): SortedRows => blockRows(pinned, { from, to }, step)

  // Rewrite a small last chunk, provided that the store still has its blocks.
  const last = before.at(-1)
  const rewritesLast = last !== undefined && last.bytes < SMALL_BYTES && Number(last.first) >= oldest
  const kept = rewritesLast ? before.slice(0, -1) : before

  // Go through the kept chunks from newest to oldest, and write the blocks that are missing above each.
  const run: Chunk[] = []
  let to = pinned.point.header.number
  for (const chunk of kept.toReversed()) {
    const from = Number(chunk.last) + 1
    const isUnfillableGap = from <= to && from < oldest
    if (isUnfillableGap) break
    run.unshift(chunk, ...(await repository.writeRun(rows(from, to), 'none')))
    to = Number(chunk.first) - 1
  }

  // Write the store's blocks below the oldest chunk that was kept.
  return [...(await repository.writeRun(rows(oldest, to), 'none')), ...run]
}

/** Streams a range of the store's blocks as the rows of block chunks. */
export async function* blockRows(
  { read }: PinnedBlock,
  { from, to }: { readonly from: number; readonly to: number },
  step: ProgressCallback,
): SortedRows {
  for (let number = from; number <= to; number++) {
    await step('writing blocks', (number - from) / (to + 1 - from))
    yield [{ key: u32(number), value: read((view) => frameOf(view, number)) }]
  }
}

function frameOf(view: StoreView, number: number): Uint8Array {
  const frame = view.blockFrame(number)
  if (frame === undefined) throw storeMoved(`block ${number} was pruned`)
  return encodeBlockFrame(frame, view.compress)
}
