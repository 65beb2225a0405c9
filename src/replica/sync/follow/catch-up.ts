/**
 * Catch-up: brings a store that is far behind close to the feed's end, before the replica reports ready.
 *
 * First, fork choice alone scans the remaining records, without decoding frames, for the positions at which
 * the head was a block that was never undone later. Blocks that are finalized and older than the state
 * history window need no history, so they are applied in batches (`Store.bulk`). Each batch ends at a point
 * where the store, the fork-choice state and the feed position agree. A read-ahead thread supplies the
 * records if there is one (reader.ts). The applier handles the remaining blocks.
 *
 * A kill leaves the store either at such a point or marked with the block that it was heading for. In the
 * second case the same blocks, or more, are applied again.
 */
import { Fault } from '#lib/fault.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import { inSnapshot } from '#store/store.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { Applier, type ApplierOptions } from './applier.ts'
import { blockSecondsInFeed, blockSecondsInStore, blocksWithHistory } from './horizon.ts'
import type { StartReader } from '#replica/sync/read-ahead/ready-frame.ts'
import { catchUpRoom } from '#replica/sync/read-ahead/room.ts'
import { ReadyRecords } from '#replica/sync/read-ahead/ready-records.ts'
import { type StartingPoint, standingIn } from './starting-point.ts'
import { type Restart, restartStore } from '#replica/sync/commit/restart.ts'
import { createWaitingBeats } from '#replica/sync/commit/waiting-beats.ts'
import { readTo } from '#replica/sync/read-ahead/read-to.ts'
import { type SettledBlock, type Survey, surveyFeed } from './survey.ts'
import { mark, Taking, type TakingParts } from './catch-up-batch.ts'

/** Distance from the head at which blocks are applied in batches instead of one by one. */
export const CATCH_UP_BLOCKS_MIN = 256
/** Finalized blocks per catch-up batch, plus at most one head change. */
const BATCH_BLOCKS = 1_024

/** The number of blocks per batch, and how many blocks behind a store must be for catch-up to run. */
export interface CatchUpLimits {
  readonly blocksAtOnce: number
  readonly blocksMin: number
}
const LIMITS: CatchUpLimits = {
  blocksAtOnce: BATCH_BLOCKS,
  blocksMin: CATCH_UP_BLOCKS_MIN,
}

export interface CatchUpParts extends TakingParts {
  readonly feed: RecordLog
  /** Starts a thread that reads a range of the feed ahead. */
  readonly startReader?: StartReader | undefined
}

/**
 * Applies finalized blocks in batches, and returns the point from which the applier continues.
 * @throws Fault replica/incomplete-batch, replica/bad-frame
 */
export async function catchUp(
  options: ApplierOptions,
  parts: CatchUpParts,
  signal: AbortSignal,
  { blocksAtOnce, blocksMin } = LIMITS,
): Promise<StartingPoint> {
  const { feed, store, log } = parts
  store.finishRestart() // a full disk may have interrupted a reset during the last attempt
  finishSwitch(options, parts)
  store.dropAboveHead()
  const marked = mark(parts)
  const { next } = await feed.bounds()
  const found = standingIn(store)
  if (marked === undefined && next - found.position < blocksMin) return found
  const horizonBlocks = await historyWanted(options, parts, { from: found.position, end: next }, signal)
  const survey = await surveyFeed(
    feed,
    standingIn(store),
    { end: next, horizonBlocks, begun: marked },
    signal,
  )
  if (survey.restart !== undefined) await skipTo(survey.restart, found.position, parts, signal)
  if (signal.aborted) return standingIn(store)
  const begun = survey.restart === undefined ? marked : undefined
  const standing = standingIn(store)
  const to = survey.settled.at(-1)?.block.number ?? 0
  if (begun !== undefined && to < begun) throw halfWay(begun)
  if (to - standing.heads.head.number < (begun === undefined ? blocksMin : 1)) return standing
  const { head } = standing.heads
  log.info('catching up: applying finalized blocks in batches', { from: head.number, to, blocksAtOnce })
  let left = survey.settled
  if (survey.undoneAt !== undefined) left = await passReorganisation(options, parts, survey, signal)
  if (left.length > 0 && !signal.aborted)
    await takeAll(options, parts, { left, to, begun, blocksAtOnce }, signal)
  if (!signal.aborted) store.dropAboveHead()
  return standingIn(store)
}

/**
 * Skips to a `rebase` record and resets the store. The blocks before it are discarded, but the forks that
 * heartbeats announced there still count.
 */
async function skipTo(
  restart: Restart,
  from: number,
  parts: CatchUpParts,
  signal: AbortSignal,
): Promise<void> {
  const beats = createWaitingBeats(new Map(), parts)
  for await (const records of readTo(parts.feed, from, restart.position, signal))
    for (const { bytes } of records) {
      const { producer, body } = decodeRecord(bytes)
      if (body.kind === 'beat') beats.add(producer, body)
    }
  if (signal.aborted) return
  beats.hear()
  restartStore(parts, restart)
}

/** Runs batch after batch on one stream of records. */
async function takeAll(
  options: ApplierOptions,
  parts: CatchUpParts,
  { left: settled, to, begun, blocksAtOnce }: ToTake,
  signal: AbortSignal,
): Promise<void> {
  const { feed, store, log, startReader, memory } = parts
  let left = settled
  let standing = standingIn(store)
  const end = (left.at(-1)?.position ?? 0) + 1
  const { aheadBytesMax } = catchUpRoom(memory)
  const stretch = {
    from: standing.position,
    end,
    verify: options.verify,
    hasHoles: store.hasHoles(),
    holds: store.identity()?.holds,
    aheadBytesMax,
  }
  const records = new ReadyRecords(
    stretch,
    { feed, log, reader: await startReader?.(stretch, signal) },
    signal,
  )
  try {
    while (left.length > 0 && !signal.aborted) {
      const enough = Math.max(standing.heads.head.number + blocksAtOnce, begun ?? 0)
      const taken = await new Taking(options, parts, standing, begun).run(records, left, enough)
      if (taken === 0) break
      left = left.slice(taken)
      standing = standingIn(store)
      parts.board.setSequence(standing.sequence)
      log.info('catching up', { block: standing.heads.head.number, of: to })
    }
  } finally {
    await records.close()
  }
}

interface ToTake {
  readonly left: readonly SettledBlock[]
  /** Number of the last block to apply. */
  readonly to: number
  readonly begun: number | undefined
  readonly blocksAtOnce: number
}

/** Completes an interrupted multi-transaction commit, which must happen before anything else. */
function finishSwitch(options: ApplierOptions, parts: CatchUpParts): void {
  const standing = standingIn(parts.store)
  if (standing.plan !== undefined) new Applier(options, { ...parts, moved: () => {} }, standing).flush()
}

/**
 * Runs the applier past a reorg that undid the store's head, up to a finalized block that is at least as
 * high. Returns the remaining finalized blocks.
 */
async function passReorganisation(
  options: ApplierOptions,
  parts: CatchUpParts,
  { settled, undoneAt }: Survey,
  signal: AbortSignal,
): Promise<readonly SettledBlock[]> {
  const standing = standingIn(parts.store)
  const end = settled.findIndex(
    ({ position, block }) => position >= (undoneAt ?? 0) && block.number >= standing.heads.head.number,
  )
  const target = settled[end]
  if (target === undefined) return []
  const applier = new Applier(options, { ...parts, moved: () => {} }, standing)
  for await (const records of readTo(parts.feed, applier.position(), target.position + 1, signal))
    applier.gather(records)
  applier.flush()
  // A halt or the reorg hold leaves the store at another position.
  return standingIn(parts.store).position === target.position + 1 ? settled.slice(end + 1) : []
}

function halfWay(begun: number): Fault {
  return new Fault(
    'replica/incomplete-batch',
    `catch-up was interrupted on its way to block ${begun}, which the feed no longer has: delete the store's directory to resync`,
    { begun },
  )
}

async function historyWanted(
  { horizon }: ApplierOptions,
  parts: CatchUpParts,
  unread: { readonly from: number; readonly end: number },
  signal: AbortSignal,
): Promise<number> {
  if (horizon.kind !== 'time') return blocksWithHistory(horizon)
  const inStore = inSnapshot(parts.store, blockSecondsInStore)
  return blocksWithHistory(horizon, inStore ?? (await blockSecondsInFeed(unread, parts, signal)))
}
