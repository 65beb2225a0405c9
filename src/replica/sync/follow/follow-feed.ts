/**
 * The replica's sync loop: connects to the feed, catches the store up, follows new records, and reconnects
 * when the feed is lost. Meanwhile the replica serves the blocks in its store. All waiting happens here; the
 * applier itself is synchronous.
 */
import type { GenesisSource } from '#chain/fork/genesis.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { anySignal, aborted } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import { type Conditions, createConditions } from '#telemetry/conditions.ts'
import type { Memory } from '#io/memory.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { FetchJoinPoint } from '#store/base-state/join-point.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import type { RpcThreads } from '#store/progress/shared-status.ts'
import { Applier, type ApplierOptions, type ApplierDeps } from './applier.ts'
import { REPLICA_CONDITIONS, type ReplicaCondition } from '#replica/sync/metrics.ts'
import { watchRetentionMargin } from './retention-margin.ts'
import { createFeedHealth } from './feed-health.ts'
import { readChainPace } from './chain-watch.ts'
import { catchUp } from './catch-up.ts'
import type { StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import { isAheadOfFeed, joinTrimmedFeed, matchFeed, prepareStore } from './starting-point.ts'
import { describeDispute } from '#feed/fork-choice/disputes/disputes.ts'
import { createForkTracker, type ForkTracker } from '#replica/sync/commit/fork-schedule.ts'
import { AnnouncedSettings } from '#replica/sync/commit/announced-settings.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { hasLost } from '#feed/codec/truncation.ts'
import { rejoinFeed } from './rejoin.ts'

const RECONNECT_MS_MIN = 100
const RECONNECT_MS_MAX = 1_000
const PROGRESS_EVERY_MS = 2_000
/** Pause between two compaction steps, so that other work on this thread can run. */
const COMPACTION_PAUSE_MS = 2
/**
 * Compaction steps after each batch during catch-up, when the applier is never idle, so that history does not
 * pile up.
 */
const COMPACTION_STEPS_PER_BATCH = 4
const DISK_LOW_PAUSE_MS = 1_000

export interface FollowDeps extends Omit<ApplierDeps, 'moved' | 'conditions'> {
  /** Not needed for an attached feed, which starts at a block of a running node. */
  readonly genesis: GenesisSource | undefined
  /** May replace the store with a snapshot, before any reader has opened it. */
  readonly restore?: ((feed: RecordLog) => Promise<void>) | undefined
  /** Fetches a join point for a store whose feed has been trimmed. */
  readonly fetchJoinPoint?: FetchJoinPoint | undefined
  /** Has the store set aside and filled again at the next start. */
  readonly markDamaged?: (reason: string) => void
  readonly openLog: () => Promise<RecordLog>
  /** Starts a thread that reads ahead while the store is far behind, if a CPU core is available for it. */
  readonly startReader?: StartReader
  /** True if no option lets this replica get the state from before an attached feed. */
  readonly hasNoStateSource?: boolean
  /** The memory usage of this process. */
  readonly memory?: Pick<Memory, 'read'>
  /** Called with each new applier, through which other tasks on this thread write to the store. */
  readonly onApplier?: ((applier: Applier) => void) | undefined
  readonly rpcThreads: RpcThreads
}

type FollowContext = FollowDeps & { readonly conditions: Conditions<ReplicaCondition> }

/**
 * Keeps the store in sync with the feed until the signal is aborted. Reconnects with exponential backoff
 * after a transient Fault, and waits while the disk is full.
 *
 * @throws Fault codec/*, feed/foreign, replica/reorg-too-deep, store/*, and those of `prepareStore`
 */
export async function followFeed(
  options: ReplicaOptions &
    ApplierOptions & {
      readonly feedRetentionMinMs?: number
      /** Set for a master's own store, which serves no traces. */
      readonly isLocalStore?: boolean | undefined
    },
  baseDeps: FollowDeps,
  signal: AbortSignal,
): Promise<void> {
  const { rpcThreads, sharedStatus, clock, store, genesis } = baseDeps
  const { isLocalStore = false } = options
  const moved: ApplierDeps['moved'] = (decided, moves) => rpcThreads.post({ kind: 'moved', decided, moves })
  const conditions = createConditions(REPLICA_CONDITIONS, {
    log: baseDeps.log,
    gauge: baseDeps.metrics.condition,
    changed(codes) {
      sharedStatus.setConditions(codes)
      if (sharedStatus.isReady()) moved([], []) // so that gateways receive a status
    },
  })
  const deps: FollowContext = { ...baseDeps, conditions }
  const shareTraceFormat = (): void =>
    sharedStatus.settings.setTraceFormat(store.identity()?.traceFormat ?? 'reth')
  shareTraceFormat()
  const settings = new AnnouncedSettings(sharedStatus.settings, deps.log, (formats) => {
    if (isLocalStore) return
    const isChosen = options.traceFormat !== undefined
    const served = options.traceFormat ?? sharedStatus.settings.learned().traceFormat
    const client = formats.find((format) => format !== served)
    conditions.set('replica/trace-format-mismatch', client !== undefined && !isChosen, { served, client })
    conditions.set('replica/trace-format-pinned', client !== undefined && isChosen, { served, client })
  })
  let current: RecordLog | undefined
  let applier: Applier | undefined
  let forks: ForkTracker | undefined
  let pauseMs = RECONNECT_MS_MIN
  conditions.set('replica/catching-up', true)
  const health = createFeedHealth(options, {
    ...deps,
    head: () => (applier === undefined ? 0 : headNumber(store)),
    pace() {
      const isDevNode = applier?.followsDevNode()
      if (isDevNode === undefined) return undefined
      return inSnapshot(store, (snapshot) => readChainPace(snapshot, { isDevNode }))
    },
    position: () => applier?.position(),
    feed: () => current,
  })
  void health.watch(signal)
  const { feedRetentionMinMs } = options
  if (feedRetentionMinMs !== undefined)
    void watchRetentionMargin({ feedRetentionMinMs }, { ...deps, bounds: () => current?.bounds() }, signal)
  rpcThreads.serve({ feedEnd: async () => (await current?.bounds())?.next })

  while (!signal.aborted) {
    try {
      current = await deps.openLog()
      applier &&= await resume(applier, current, deps)
      if (applier === undefined) {
        const feed = current
        const rejoin = (): Promise<void> => {
          reportTruncated(deps)
          return rejoinFeed(options, { ...deps, feed, moved, onRecords: health.onRecords }, signal)
        }
        await retryWhileDiskFull(() => open(options, { ...deps, feed }, signal), deps, signal)
        shareTraceFormat()
        forks = createForkTracker(genesis?.config, deps)
        const start = await retryWhileDiskFull(
          () => catchUp(options, { ...deps, feed, forks, rejoin }, signal),
          deps,
          signal,
        )
        forks.updateConditions()
        await settings.recall(feed, start.position, signal)
        applier = new Applier(options, { ...deps, moved, forks, settings }, start)
        // A dev node can change its state without a block, so its replicas are meant to fetch none.
        const needsState = store.hasPartialState() && !applier.followsDevNode()
        conditions.set('replica/no-masters', deps.hasNoStateSource === true && needsState)
        sharedStatus.setSequence(start.sequence)
        deps.onApplier?.(applier)
        sharedStatus.setApplied(start.position)
        conditions.set('feed/truncated', false)
      }
      sharedStatus.setFeedEnd((await current.bounds()).next)
      conditions.set('feed/unreachable', false)
      pauseMs = RECONNECT_MS_MIN
      await consume(applier, current, { ...deps, forks, onRecords: health.onRecords, isLocalStore }, signal)
      if (applier.wasReset()) applier = undefined // start over, as after a process restart
    } catch (error) {
      if (signal.aborted) break
      if (!isTransient(error)) throw markIfUnusable(error, options, deps)
      const isDamaged = faultCode(error) === 'feed/damaged'
      conditions.set(isDamaged ? 'feed/damaged' : 'feed/unreachable', true, { reason: messageOf(error) })
      await clock.sleep(isDamaged ? RECONNECT_MS_MAX : pauseMs, signal).catch(() => {}) // aborted: the loop ends
      pauseMs = Math.min(RECONNECT_MS_MAX, 2 * pauseMs)
    } finally {
      await current?.close().catch(() => {}) // the connection is abandoned either way
      current = undefined
    }
  }
}

/** Returns the applier if it can continue after a reconnect, or undefined if it has read records that are lost. */
async function resume(applier: Applier, feed: RecordLog, deps: FollowContext): Promise<Applier | undefined> {
  await matchFeed(deps.store, deps.genesis, feed)
  const last = applier.lastRead()
  if (!(await (last ? hasLost(feed, last) : isAheadOfFeed(deps.store, feed)))) return applier
  applier.close()
  reportTruncated(deps)
  return undefined
}

function reportTruncated({ conditions, store, sharedStatus }: FollowContext): void {
  conditions.set('feed/unreachable', false)
  conditions.set('feed/truncated', true, { position: sharedStatus.applied(), block: headNumber(store) })
}

function headNumber(store: Store): number {
  return inSnapshot(store, ({ heads }) => heads.head.number)
}

/** Creates or validates the store, and notifies the RPC threads that they can open it. */
async function open(
  { horizon }: ApplierOptions,
  { feed, ...deps }: FollowContext & { readonly feed: RecordLog },
  signal: AbortSignal,
): Promise<void> {
  const { rpcThreads, sharedStatus, store, genesis } = deps
  await deps.restore?.(feed)
  // Only an operator may discard the state history of an archive.
  if (deps.fetchJoinPoint !== undefined && (horizon.kind !== 'all' || store.identity() === undefined))
    await joinTrimmedFeed(store, { feed, fetch: deps.fetchJoinPoint }, signal)
  const { sequence, position } = await prepareStore(store, genesis, feed, signal)
  deps.metrics.generation.set(store.identity()?.generation ?? 0)
  sharedStatus.setSequence(sequence)
  sharedStatus.setApplied(position)
  sharedStatus.setFeedEnd((await feed.bounds()).next)
  rpcThreads.post({ kind: 'opened' })
}

/** Marks a store that cannot return to a truncated feed, unless it is an archive. Returns the error to exit with. */
function markIfUnusable(cause: unknown, { horizon }: ApplierOptions, { markDamaged }: FollowDeps): unknown {
  const isUnusable = cause instanceof Fault && cause.detail['needsRebuild'] === true
  if (!isUnusable || horizon.kind === 'all' || markDamaged === undefined) return cause
  const reason = `the feed has lost records without which this store cannot continue (${cause.code})`
  markDamaged(reason)
  return new Fault('store/damaged', `${reason}: the next start rebuilds it`)
}

/** True for transient faults. All others need an operator. */
function isTransient(error: unknown): boolean {
  return TRANSIENT_CODES.includes(faultCode(error) ?? '')
}

const TRANSIENT_CODES: readonly string[] = [
  ...['feed/lost', 'net/unreachable', 'net/timeout', 'state-sync/no-source', 'snapshot/storage'],
  // Faults of brokers and topics, which an operator can fix.
  ...['feed/rejected', 'feed/topic-missing', 'feed/topic-settings', 'feed/damaged'],
]

/**
 * Applies records until the feed is lost or the signal is aborted. Timed and idle work runs between records.
 */
async function consume(
  applier: Applier,
  feed: RecordLog,
  deps: FollowContext & { readonly onRecords: () => void; readonly isLocalStore: boolean },
  signal: AbortSignal,
): Promise<void> {
  const { sharedStatus, conditions } = deps
  const stop = new AbortController()
  const batches = feed.tail(applier.position(), anySignal(signal, stop.signal))[Symbol.asyncIterator]()
  const progress = createProgress(applier, deps)
  await retryWhileDiskFull(() => applier.flush(), deps, signal) // reports the position even without records
  progress.setReadyIfCaughtUp()
  let nextBatch = batches.next()
  try {
    for (;;) {
      await whileIdle(applier, nextBatch, deps, signal)
      progress.setReadyIfCaughtUp()
      const { done, value: records } = await nextBatch
      if (done === true) return
      deps.onRecords()
      conditions.set('feed/damaged', false)
      const isEndFar = !sharedStatus.isReady() && applier.position() + records.length < sharedStatus.feedEnd()
      await retryWhileDiskFull(
        () => (isEndFar ? applier.buffer(records) : applier.apply(records)),
        { ...deps, applier },
        signal,
      )
      if (applier.wasReset()) return
      // A dev node may change its state without a block. Its master then does without the store, and nobody need act.
      const halted = deps.isLocalStore && applier.followsDevNode() && applier.halted()
      if (halted) throw new Fault('store/state-root', halted)
      updateHaltConditions(applier, conditions)
      deps.forks?.updateConditions()
      if (applier.isPermanentlyHalted()) return await aborted(signal)
      progress.setReadyIfCaughtUp()
      progress.logProgress()
      if (!sharedStatus.isReady()) await compactBriefly(applier, deps, signal)
      nextBatch = batches.next()
    }
  } finally {
    stop.abort()
    await nextBatch.catch(() => {}) // the error was thrown already, or the tail is abandoned
    await batches.return?.()
  }
}

function updateHaltConditions(applier: Applier, conditions: FollowContext['conditions']): void {
  const [reason, dispute] = [applier.halted(), applier.dispute()]
  conditions.set('replica/bad-frame', reason !== undefined, reason === undefined ? {} : { reason })
  conditions.set('feed/disputed', dispute !== undefined, dispute && { dispute: describeDispute(dispute) })
}

/**
 * Waits for records. Meanwhile it compacts in small steps, and commits a held-back head once its hold
 * expires.
 */
async function whileIdle(
  applier: Applier,
  nextBatch: Promise<unknown>,
  deps: FollowContext,
  signal: AbortSignal,
): Promise<void> {
  let needsCompaction = deps.sharedStatus.isReady()
  for (;;) {
    const heldForMs = applier.heldForMs()
    const compactInMs = needsCompaction ? Math.max(COMPACTION_PAUSE_MS, applier.compactInMs()) : undefined
    const waitMs = compactInMs === undefined ? heldForMs : Math.min(compactInMs, heldForMs ?? compactInMs)
    if (waitMs === undefined || (await settlesWithin(deps.clock, nextBatch, waitMs)) || signal.aborted) return
    if (heldForMs !== undefined) await retryWhileDiskFull(() => applier.flush(), deps, signal)
    if (needsCompaction && applier.compactInMs() === 0)
      needsCompaction = await retryWhileDiskFull(() => applier.compact(), deps, signal)
  }
}

async function compactBriefly(applier: Applier, deps: FollowContext, signal: AbortSignal): Promise<void> {
  for (let step = 0; step < COMPACTION_STEPS_PER_BATCH; step++)
    if (!(await retryWhileDiskFull(() => applier.compact(), deps, signal))) return
}

async function settlesWithin(clock: Clock, nextBatch: Promise<unknown>, ms: number): Promise<boolean> {
  const late = Promise.withResolvers<boolean>()
  const timer = clock.after(ms, () => late.resolve(false))
  const here = nextBatch.then(
    () => true,
    () => true, // the next await sees its failure
  )
  const isHere = await Promise.race([here, late.promise])
  timer.cancel()
  return isHere
}

/**
 * Runs `work`, retrying while the disk is full. Meanwhile nothing is applied, and the stored blocks are still
 * served. If an `applier` is given, it keeps pruning.
 */
async function retryWhileDiskFull<T>(
  work: () => T | Promise<T>,
  { clock, conditions, applier }: FollowContext & { readonly applier?: Applier },
  signal: AbortSignal,
): Promise<T> {
  for (let isRetry = false; ; isRetry = true) {
    try {
      if (isRetry && applier?.canCommit()) applier.compact()
      const done = await work()
      conditions.set('store/disk-low', false)
      return done
    } catch (error) {
      if (faultCode(error) !== 'store/disk-low') throw error
      conditions.set('store/disk-low', true, { reason: messageOf(error) })
      await clock.sleep(DISK_LOW_PAUSE_MS, signal)
    }
  }
}

/**
 * Tracks the applier's distance from the feed's end: sets readiness for the RPC threads, and logs progress.
 */
function createProgress(
  applier: Applier,
  { sharedStatus, clock, log, conditions, rpcThreads }: FollowContext,
) {
  const startMs = clock.nowMs()
  const startAt = applier.position()
  let loggedMs = startMs
  return {
    setReadyIfCaughtUp(): void {
      if (sharedStatus.isReady() || sharedStatus.applied() < sharedStatus.feedEnd()) return
      conditions.set('replica/catching-up', false, { position: applier.position() })
      sharedStatus.setReady()
      rpcThreads.post({ kind: 'moved' })
    },
    logProgress(): void {
      const nowMs = clock.nowMs()
      if (sharedStatus.isReady() || nowMs - loggedMs < PROGRESS_EVERY_MS) return
      loggedMs = nowMs
      const done = applier.position() - startAt
      const left = sharedStatus.feedEnd() - applier.position()
      const secondsLeft = Math.ceil((left * (nowMs - startMs)) / Math.max(1, done) / 1_000)
      log.info('catching up', { position: applier.position(), target: sharedStatus.feedEnd(), secondsLeft })
    },
  }
}
