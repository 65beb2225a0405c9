/**
 * Writes, reads and copies segments: the blocks of a snapshot up to the start block of its feed, and the sealed state
 * history of a snapshot or a replica. A segment only points to its run, the ordered list of its chunks, so a list of
 * segments stays small however long the history is.
 */
import type { TimeSlices } from '#base/io/time-slices.ts'
import { Fault } from '#base/lib/fault.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import {
  bytesOf,
  chunkName,
  type Manifest,
  type Run,
  type SealedSegment,
  type Segment,
} from '#store/chunks/manifest.ts'
import { getU32 } from '#store/codec/bytes.ts'
import type { Blob, Chunk } from '#store/chunks/chunk.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import type { SegmentDraft } from '#store/sealed/segment-builder.ts'
import { inParallel, type Repository } from './repository.ts'

/** Stores the list of a run's chunks, and returns the segment that points to it. The run ends at `last`. */
export async function putSegment(run: Run, last: BlockRef, repository: Repository): Promise<Segment> {
  const index = await repository.put(utf8(JSON.stringify(run)), () => false)
  return { first: Number(run[0]?.first), last, bytes: bytesOf(run), index }
}

/** Writes the rows of a sealed segment in time slices, and returns the segment. @throws Fault snapshot/* */
export async function putSealedSegment(
  draft: SegmentDraft,
  rows: SortedRows,
  {
    repository,
    slices,
  }: { readonly repository: Repository; readonly slices: Pick<TimeSlices, 'isOver' | 'pause'> },
): Promise<SealedSegment> {
  async function* sliced(): SortedRows {
    for await (const batch of rows) {
      yield batch
      if (slices.isOver()) await slices.pause()
    }
  }

  const run = await repository.writeRun(sliced(), 'versions')
  const { bytes, index } = await putSegment(run, draft.last, repository)
  return { ...draft, bytes, index, checksum: repository.checksumOf(utf8(JSON.stringify(run))) }
}

/** Streams the rows of a segment. @throws Fault snapshot/damaged, snapshot/storage */
export async function* rowsOfSegment(segment: Segment, repository: Repository): SortedRows {
  yield* repository.rows(await chunksOf(segment, repository))
}

/**
 * Copies those files of a segment that the target lacks, and checks each against its hash.
 *
 * @param options.isStored identifies the files that the target has. By default it is asked.
 * @throws Fault snapshot/damaged, snapshot/storage
 */
export async function copySegment(
  segment: Segment,
  { from, to, isStored }: { from: Repository; to: Repository; isStored?: (blob: Blob) => boolean },
): Promise<void> {
  const has = isStored ?? (await to.inventory())
  const blobs = [...(await chunksOf(segment, from)), segment.index]
  await inParallel(
    blobs.filter((blob) => !has(blob)),
    async (blob) => to.first.put(chunkName(blob.hash), await from.get(blob)),
  )
}

/**
 * Reads the list of a segment's chunks.
 * @throws Fault snapshot/damaged, snapshot/storage
 */
export async function chunksOf({ index }: Segment, repository: Repository): Promise<Run> {
  const text = fromUtf8(await repository.get(index))
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new Fault('snapshot/damaged', `chunk ${index.hash} is not a list of chunks`, {}, { cause })
  }
}

/**
 * Reads the encoded frames of a block chunk, by block number.
 * @throws Fault snapshot/damaged, snapshot/storage
 */
export async function framesOf(chunk: Chunk, repository: Repository): Promise<Map<number, Uint8Array>> {
  const frames = new Map<number, Uint8Array>()
  for await (const rows of repository.rows([chunk]))
    for (const { key, value } of rows) frames.set(getU32(key, 0), value)
  return frames
}

/**
 * Selects the newest snapshot of each feed of a chain, which has all the history of that feed's earlier ones.
 * @param found ordered from newest to oldest
 */
export function newestOfEachFeed(found: readonly Manifest[], chainId: string): Manifest[] {
  const ofChain = found.filter((one) => one.chainId === chainId)
  return ofChain.filter((one) => ofChain.find(({ feed }) => feed === one.feed) === one)
}

/**
 * Counts the distinct blocks of a snapshot's history. The segments must be in ascending order, and may
 * overlap.
 */
export function countBlocks(history: readonly Segment[]): number {
  let count = 0
  let next = 0
  for (const { first, last } of history) {
    count += Math.max(0, last.number + 1 - Math.max(first, next))
    next = Math.max(next, last.number + 1)
  }
  return count
}
