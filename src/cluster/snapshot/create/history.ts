/**
 * Writes the history of a snapshot: the blocks up to the start block of its feed. Finalized blocks belong to
 * the chain and not to a feed, so a snapshot inherits the history of all earlier snapshots without reading
 * it, even across a gap or a new generation. Only the store's blocks that are still missing are then written
 * and verified.
 *
 * The history is divided into segments. A segment is a range of consecutive blocks, with an index that lists
 * their chunks. The blocks after the start block are called ordinary here, and blocks.ts writes them.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { chunksOf, framesOf, newestOfEachFeed, putSegment } from '#cluster/snapshot/repository/history.ts'
import { isUnanswered, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { verifyBlocks, type VerifyDeps } from '#cluster/snapshot/repository/verify.ts'
import type { Blob, Chunk } from '#store/chunks/chunk.ts'
import type { Manifest, Run, Segment } from '#store/chunks/manifest.ts'
import { blockRows } from './blocks.ts'
import type { PinnedBlock } from './pinned-block.ts'

/**
 * The number of blocks in a full segment. Segments are aligned to multiples of it, like era files, so that a
 * job that was killed produces the same chunks when it starts again.
 */
const SEGMENT_BLOCKS = 8_192

interface HistoryPlan {
  /** The feed's start block. */
  readonly upTo: number
  /** The existing snapshots, newest first. */
  readonly earlier: readonly Manifest[]
  /** Leaves out the segments that end below the store's oldest block. */
  readonly dropsBlocks: boolean
  /**
   * The time budget, after which no further segment is begun. The next snapshot writes the remaining ones.
   */
  readonly budgetMs: number
}

interface HistoryDeps extends VerifyDeps {
  /** Tests whether a chunk was already stored when this job began. */
  readonly isStored: (blob: Blob) => boolean
  readonly clock: Pick<Clock, 'nowMs'>
  readonly log: Logger
}

type Range = { readonly from: number; readonly to: number }

/**
 * Returns the segments of the new snapshot's history, in ascending order. It writes those that no earlier
 * snapshot has, from the store's oldest block (`chainFrom`) to the start block.
 *
 * @param pinned the snapshot's block, through which the running store is read
 * @throws Fault snapshot/*
 */
export async function writeHistory(
  pinned: PinnedBlock,
  plan: HistoryPlan,
  deps: HistoryDeps,
): Promise<Segment[]> {
  const { clock, log } = deps
  const history = await inherit(pinned, plan, deps)
  const missing = uncovered({ from: pinned.read(({ chainFrom }) => chainFrom), to: plan.upTo }, history)
  const ranges = missing.flatMap(splitIntoSegments)

  // Write the missing segments, newest first, until the budget is used up. At least one is always written.
  const untilMs = clock.nowMs() + plan.budgetMs
  for (const [i, range] of ranges.entries()) {
    if (i > 0 && clock.nowMs() >= untilMs) {
      log.info('leaving older blocks to the next snapshot', { below: range.to + 1 })
      break
    }
    const step = () => deps.step('writing block history', i / ranges.length)
    history.push(await writeSegment(pinned, range, { ...deps, step }))
  }
  return history.sort((a, b) => a.first - b.first)
}

/** Returns the segments of earlier snapshots that the new snapshot needs and can reuse. */
async function inherit(pinned: PinnedBlock, plan: HistoryPlan, deps: HistoryDeps): Promise<Segment[]> {
  const { repository, isStored, log } = deps
  const oldest = pinned.read(({ chainFrom }) => chainFrom)
  const kept: Segment[] = []
  const isNeeded = (from: number, to: number): boolean =>
    from <= plan.upTo && !(plan.dropsBlocks && to < oldest) && uncovered({ from, to }, kept).length > 0

  /**
   * Keeps the segment from block `first` on that `load` returns, unless the chunk `needed`, which says what it holds,
   * is damaged or gone.
   */
  const keepIfSound = async (first: number, needed: Blob, load: () => Promise<Segment>): Promise<void> => {
    const canRewrite = first >= oldest
    try {
      const segment = await load()
      const { number, hash } = segment.last

      // Skip a segment of another chain, because a development chain may have been restarted under the same id.
      const ownHash = hashOf(pinned, number)
      if (ownHash !== undefined && ownHash !== hash) return

      // Keep a segment with missing chunks only if the store lacks the blocks to write it again.
      const isComplete = (await chunksOf(segment, repository)).every(isStored)
      if (isComplete || !canRewrite) kept.push(segment)
    } catch (error) {
      if (!(error instanceof Fault) || error.code !== 'snapshot/damaged') throw error

      // A chunk that is archived, or listed but not returned, may be intact, and a prune would delete these blocks for good.
      const isOnlyInArchive = error.detail['isArchived'] === true && !canRewrite
      if (isOnlyInArchive || (isUnanswered(error) && isStored(needed)))
        throw new Fault('snapshot/storage', error.message)
      log.warn('leaving out damaged block history of an earlier snapshot', { reason: messageOf(error) })
    }
  }

  const chainId = String(pinned.point.identity.chainId)
  for (const { history = [], blocks } of newestOfEachFeed(plan.earlier, chainId)) {
    for (const segment of history) {
      await deps.step('checking block history', history.indexOf(segment) / history.length)
      if (isNeeded(segment.first, segment.last.number))
        await keepIfSound(segment.first, segment.index, async () => segment)
    }

    // Turn the snapshot's ordinary blocks into history if they are now at or below the start block. This happens after
    // their feed has been replaced, or has skipped a gap.
    const run = blocks.filter(({ first, last }) => isNeeded(Number(first), Number(last)))
    for (const part of consecutive(run))
      await keepIfSound(Number(part[0]?.first), part.at(-1) as Chunk, () => toSegment(part, deps))
  }
  return kept
}

/** Makes a segment of existing, consecutive block chunks. It reads the last chunk for the hash of the last block. */
async function toSegment(run: Run, { repository, compress }: HistoryDeps): Promise<Segment> {
  const chunk = run.at(-1) as Chunk
  const frame = (await framesOf(chunk, repository)).get(Number(chunk.last)) as Uint8Array
  return putSegment(run, refOf(decodeFrame(frame, compress, 'covered').block.header), repository)
}

/** Writes and verifies a range of the store's blocks as one segment. */
async function writeSegment(pinned: PinnedBlock, range: Range, deps: HistoryDeps): Promise<Segment> {
  const block = { number: range.to, hash: hashOf(pinned, range.to) as BlockHash }
  const writeTo = async (target: Repository): Promise<Segment> => {
    const blocks = await target.writeRun(blockRows(pinned, range, deps.step), 'none')
    await verifyBlocks({ blocks, block }, deps)
    return putSegment(blocks, block, target)
  }

  // First reuse the chunks that a killed job has left behind. If one of them is damaged, write them all
  // again.
  return writeTo(deps.repository.skipping(deps.isStored)).catch((error: unknown) => {
    if (faultCode(error) !== 'snapshot/damaged') throw error
    return writeTo(deps.repository)
  })
}

function hashOf({ read }: PinnedBlock, number: number): BlockHash | undefined {
  return read((view) => view.hashAt(number))
}

/** Returns the parts of a range that no segment covers, newest first. */
function uncovered(range: Range, segments: readonly Segment[]): Range[] {
  let parts = range.from <= range.to ? [range] : []
  for (const { first, last } of segments) {
    if (first > range.to || last.number < range.from) continue

    // Replace each part with what lies above the segment, and what lies below it.
    parts = parts
      .flatMap(({ from, to }) => [
        { from: Math.max(from, last.number + 1), to },
        { from, to: Math.min(to, first - 1) },
      ])
      .filter(({ from, to }) => from <= to)
  }
  return parts
}

/** Splits a range at the multiples of `SEGMENT_BLOCKS`, and returns the parts newest first. */
function splitIntoSegments(range: Range): Range[] {
  const parts: Range[] = []
  let { to } = range
  while (to >= range.from) {
    const aligned = to - (to % SEGMENT_BLOCKS)
    parts.push({ from: Math.max(range.from, aligned), to })
    to = aligned - 1
  }
  return parts
}

/** Splits ascending block chunks wherever blocks are missing between two of them. */
function consecutive(chunks: Run): Run[] {
  const runs: Chunk[][] = []
  for (const [i, chunk] of chunks.entries()) {
    const followsPrevious = Number(chunks[i - 1]?.last) + 1 === Number(chunk.first)
    if (followsPrevious) runs.at(-1)?.push(chunk)
    else runs.push([chunk])
  }
  return runs
}
