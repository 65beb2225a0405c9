/**
 * The replica's sync loop: connects to the feed, catches the store up, follows new records, and reconnects
 * when the feed is lost. Meanwhile the replica serves the blocks in its store. All waiting happens here; the
 * applier itself is synchronous.
 */
import type { Genesis } from '#chain/fork/genesis.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import { firstOf, aborted } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import { type Conditions, createConditions } from '#telemetry/conditions.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { Memory } from '#io/memory.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { FetchJoinPoint } from '#store/base-state/join-point.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { Applier, type ApplierOptions, type ApplierParts } from './applier.ts'
import { REPLICA_CONDITIONS, type ReplicaCondition } from '#replica/sync/metrics.ts'
import type { AnswererAsks, ApplierNews } from '#store/progress/shared-status.ts'
import { watchFeedCover } from './feed-cover.ts'
import { createFeedHealth } from './feed-health.ts'
import { stampedBlockMs } from './horizon.ts'
import { catchUp } from './catch-up.ts'
import type { StartReader } from '#replica/sync/read-ahead/ready-frame.ts'
import { joinTrimmed, matchFeed, startingPointOf } from './starting-point.ts'
import { describeDispute } from '#feed/fork-choice/disputes/disputes.ts'
import { createToldForks, type ToldForks } from '#replica/sync/commit/told-forks.ts'

const RECONNECT_MS_MIN = 100
const RECONNECT_MS_MAX = 5_000
const PROGRESS_EVERY_MS = 2_000
/** Pause between two compaction steps, so that other work on this thread can run. */
const TIDY_PAUSE_MS = 2
/**
 * Compaction steps after each batch during catch-up, when the applier is never idle, so that history does not
 * pile up.
 */
const TIDY_STEPS_A_BATCH = 4
const DISK_LOW_PAUSE_MS = 1_000

export interface FollowParts extends Omit<ApplierParts, 'moved'> {
  /** Not needed for an attached feed, which starts at a block of a running node. */
  readonly genesis: Genesis | undefined
  /** May replace the store with a snapshot, before any reader has opened it. */
  readonly restore?: ((feed: RecordLog) => Promise<void>) | undefined
  /** Fetches a join point for an empty store whose feed has been trimmed. */
  readonly fetchJoinPoint?: FetchJoinPoint | undefined
  readonly openLog: () => Promise<RecordLog>
  /** Starts a thread that reads ahead while the store is far behind, if a CPU core is available for it. */
  readonly startReader?: StartReader
  /** The memory usage of this process. */
  readonly memory?: Pick<Memory, 'read'>
  /** Called with each new applier, through which other tasks on this thread write to the store. */
  readonly onApplier?: ((applier: Applier) => void) | undefined
  readonly answerers: Mailbox<ApplierNews, AnswererAsks>
}

type FollowWork = FollowParts & { readonly conditions: Conditions<ReplicaCondition> }

/**
 * Keeps the store in sync with the feed until the signal is aborted. Reconnects with exponential backoff
 * after a transient Fault, and waits while the disk is full.
 *
 * @throws Fault codec/*, feed/foreign, replica/reorg-too-deep, store/*, and those of `prepareStore`
 */
export async function followFeed(
  options: ApplierOptions & { readonly staleAfterMs: number; readonly feedRetentionMinMs?: number },
  given: FollowParts,
  signal: AbortSignal,
): Promise<void> {
  const { answerers, board, clock, store, genesis } = given
  const moved: ApplierParts['moved'] = (decided, moves) => answerers.post({ kind: 'moved', decided, moves })
  const conditions = createConditions(REPLICA_CONDITIONS, {
    log: given.log,
    gauge: given.metrics.condition,
    changed: board.setConditions, // gateways receive them with the next status
  })
  const parts: FollowWork = { ...given, conditions }
  let current: RecordLog | undefined
  let applier: Applier | undefined
  let forks: ToldForks | undefined
  let pauseMs = RECONNECT_MS_MIN
  conditions.set('replica/catching-up', true)
  const health = createFeedHealth(options, {
    ...parts,
    head: () => (applier === undefined ? 0 : headNumber(store)),
    stampedBlockMs: () => applier && inSnapshot(store, stampedBlockMs),
    position: () => applier?.position(),
    feed: () => current,
  })
  void health.watch(signal)
  const { feedRetentionMinMs } = options
  if (feedRetentionMinMs !== undefined)
    void watchFeedCover({ feedRetentionMinMs }, { ...parts, bounds: () => current?.bounds() }, signal)
  answerers.onMessage(({ nonce }) => void tellFeedEnd(nonce))
  const tellFeedEnd = async (nonce: number): Promise<void> => {
    const next = await current?.bounds().then(
      (bounds) => bounds.next,
      () => undefined,
    )
    answerers.post({ kind: 'feedEnd', nonce, next })
  }

  while (!signal.aborted) {
    try {
      current = await parts.openLog()
      if (applier === undefined) {
        const feed = current
        await open(parts, feed, signal)
        forks = createToldForks(genesis?.config, parts)
        const standing = await whenRoom(
          () => catchUp(options, { ...parts, feed, forks }, signal),
          parts,
          signal,
        )
        forks.tell()
        applier = new Applier(options, { ...parts, moved, forks }, standing)
        board.setSequence(standing.sequence)
        parts.onApplier?.(applier)
      } else await matchFeed(store, genesis, current)
      board.setFeedEnd((await current.bounds()).next)
      conditions.set('feed/unreachable', false)
      pauseMs = RECONNECT_MS_MIN
      await consume(applier, current, { ...parts, forks, heard: health.heard }, signal)
      if (applier.isOver()) applier = undefined // start over, as after a process restart
    } catch (thrown) {
      if (signal.aborted) break
      if (!isPassing(thrown)) throw thrown
      conditions.set('feed/unreachable', true, { reason: messageOf(thrown) })
      await clock.sleep(pauseMs, signal).catch(() => {}) // aborted: the loop ends
      pauseMs = Math.min(RECONNECT_MS_MAX, 2 * pauseMs)
    } finally {
      await current?.close().catch(() => {}) // the connection is abandoned either way
      current = undefined
    }
  }
}

function headNumber(store: Store): number {
  return inSnapshot(store, ({ heads }) => heads.head.number)
}

/** Creates or validates the store, and notifies the RPC threads that they can open it. */
async function open(parts: FollowWork, feed: RecordLog, signal: AbortSignal): Promise<void> {
  const { answerers, board, store, genesis } = parts
  await parts.restore?.(feed)
  if (parts.fetchJoinPoint !== undefined)
    await joinTrimmed(store, { feed, fetch: parts.fetchJoinPoint }, signal)
  const { sequence, position } = await startingPointOf(store, genesis, feed, signal)
  parts.metrics.generation.set(store.identity()?.generation ?? 0)
  board.setSequence(sequence)
  board.setApplied(position)
  board.setFeedEnd((await feed.bounds()).next)
  answerers.post({ kind: 'opened' })
}

/** True for transient faults. All others need an operator. */
function isPassing(thrown: unknown): boolean {
  return PASSING.includes(faultCode(thrown) ?? '')
}

const PASSING: readonly string[] = [
  ...['feed/lost', 'net/unreachable', 'net/timeout', 'state-sync/no-source', 'snapshot/storage'],
  // Faults of brokers and topics, which an operator can fix.
  ...['feed/rejected', 'feed/topic-missing', 'feed/topic-settings'],
]

/**
 * Applies records until the feed is lost or the signal is aborted. Timed and idle work runs between records.
 */
async function consume(
  applier: Applier,
  feed: RecordLog,
  parts: FollowWork & { readonly heard: () => void },
  signal: AbortSignal,
): Promise<void> {
  const { board, conditions } = parts
  const stop = new AbortController()
  const batches = feed.tail(applier.position(), firstOf(signal, stop.signal))[Symbol.asyncIterator]()
  const progress = createProgress(applier, parts)
  await whenRoom(() => applier.flush(), parts, signal) // reports the position even without records
  progress.readyIfThere()
  let coming = batches.next()
  try {
    for (;;) {
      await whileQuiet(applier, coming, parts, signal)
      progress.readyIfThere()
      const { done, value: records } = await coming
      if (done === true) return
      parts.heard()
      const isEndFar = !board.isReady() && applier.position() + records.length < board.feedEnd()
      await whenRoom(() => (isEndFar ? applier.gather(records) : applier.take(records)), parts, signal)
      if (applier.isOver()) return
      tellStops(applier, conditions)
      parts.forks?.tell()
      if (applier.isHaltedForGood()) return await aborted(signal)
      progress.readyIfThere()
      progress.tell()
      if (!board.isReady()) await tidyABit(applier, parts, signal)
      coming = batches.next()
    }
  } finally {
    stop.abort()
    await coming.catch(() => {}) // the error was thrown already, or the tail is abandoned
    await batches.return?.()
  }
}

function tellStops(applier: Applier, conditions: FollowWork['conditions']): void {
  const [reason, dispute] = [applier.halted(), applier.dispute()]
  conditions.set('replica/bad-frame', reason !== undefined, reason === undefined ? {} : { reason })
  conditions.set('feed/disputed', dispute !== undefined, dispute && { dispute: describeDispute(dispute) })
}

/**
 * Waits for records. Meanwhile it compacts in small steps, and commits a held-back head once its hold
 * expires.
 */
async function whileQuiet(
  applier: Applier,
  coming: Promise<unknown>,
  parts: FollowWork,
  signal: AbortSignal,
): Promise<void> {
  let untidy = parts.board.isReady()
  for (;;) {
    const heldForMs = applier.heldForMs()
    const tidyInMs = untidy ? Math.max(TIDY_PAUSE_MS, applier.tidyInMs()) : undefined
    const waitMs = tidyInMs === undefined ? heldForMs : Math.min(tidyInMs, heldForMs ?? tidyInMs)
    if (waitMs === undefined || (await isHereWithin(parts.clock, coming, waitMs)) || signal.aborted) return
    if (heldForMs !== undefined) await whenRoom(() => applier.flush(), parts, signal)
    if (untidy && applier.tidyInMs() === 0) untidy = await whenRoom(() => applier.tidy(), parts, signal)
  }
}

async function tidyABit(applier: Applier, parts: FollowWork, signal: AbortSignal): Promise<void> {
  for (let step = 0; step < TIDY_STEPS_A_BATCH; step++)
    if (!(await whenRoom(() => applier.tidy(), parts, signal))) return
}

async function isHereWithin(clock: Clock, coming: Promise<unknown>, ms: number): Promise<boolean> {
  const late = Promise.withResolvers<boolean>()
  const timer = clock.after(ms, () => late.resolve(false))
  const here = coming.then(
    () => true,
    () => true, // the next await sees its failure
  )
  const isHere = await Promise.race([here, late.promise])
  timer.cancel()
  return isHere
}

/**
 * Runs `work`, retrying while the disk is full. Meanwhile nothing is applied, and the stored blocks are still
 * served.
 */
async function whenRoom<T>(
  work: () => T | Promise<T>,
  { clock, conditions }: FollowWork,
  signal: AbortSignal,
): Promise<T> {
  for (;;) {
    try {
      const done = await work()
      conditions.set('store/disk-low', false)
      return done
    } catch (thrown) {
      if (faultCode(thrown) !== 'store/disk-low') throw thrown
      conditions.set('store/disk-low', true, { reason: messageOf(thrown) })
      await clock.sleep(DISK_LOW_PAUSE_MS, signal)
    }
  }
}

/**
 * Tracks the applier's distance from the feed's end: sets readiness for the RPC threads, and logs progress.
 */
function createProgress(applier: Applier, { board, clock, log, conditions, answerers }: FollowWork) {
  const startMs = clock.nowMs()
  const startAt = applier.position()
  let toldMs = startMs
  return {
    readyIfThere(): void {
      if (board.isReady() || board.applied() < board.feedEnd()) return
      board.setReady()
      answerers.post({ kind: 'moved' })
      conditions.set('replica/catching-up', false, { position: applier.position() })
    },
    tell(): void {
      const nowMs = clock.nowMs()
      if (board.isReady() || nowMs - toldMs < PROGRESS_EVERY_MS) return
      toldMs = nowMs
      const done = applier.position() - startAt
      const left = board.feedEnd() - applier.position()
      const secondsLeft = Math.ceil((left * (nowMs - startMs)) / Math.max(1, done) / 1_000)
      log.info('catching up', { position: applier.position(), of: board.feedEnd(), secondsLeft })
    },
  }
}
