/**
 * The applier's loop at the feed's end: applies records as they arrive. In between, it *compacts* the store,
 * which is upkeep such as indexing logs and pruning history. All waiting happens here; the applier itself is
 * synchronous.
 */
import type { GenesisSource } from '#ethereum/chain/fork/genesis.ts'
import { describeMismatch } from '#cluster/feed/fork-choice/mismatch.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Memory } from '#base/io/memory.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { aborted, anySignal } from '#base/lib/abort.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { ReplicaCondition } from '#replica/sync/metrics.ts'
import type { StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import type { FetchJoinPoint } from '#store/base-state/join-point.ts'
import type { RpcThreads } from '#store/progress/shared-status.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import type { Applier, ApplierDeps, ApplierOptions } from './applier.ts'

const PROGRESS_EVERY_MS = 2_000
/** Pause between two compaction steps, so that other work on this thread can run. */
const COMPACTION_PAUSE_MS = 2
/**
 * Compaction steps after each batch during catch-up, when the applier is never idle, so that history does not
 * pile up.
 */
const COMPACTION_STEPS_PER_BATCH = 4
const DISK_LOW_PAUSE_MS = 1_000

export type FollowOptions = ReplicaOptions &
  ApplierOptions & {
    /**
     * `feed/low-retention` is reported if the feed would drop this store's next record within this time,
     * should the replica stop. If unset, that is not watched.
     */
    readonly feedRetentionMinMs?: number
    /** Set for a master's own store, which serves no traces. */
    readonly isLocalStore?: boolean | undefined
    /** Set for an on-demand replica (on-demand.ts). */
    readonly isOnDemand?: boolean | undefined
  }

export interface FollowDeps extends Omit<ApplierDeps, 'moved' | 'conditions'> {
  /** The genesis file. An attached feed needs none, because it starts at a block of a running node. */
  readonly genesis: GenesisSource | undefined
  /** May replace the store with a snapshot, before any reader has opened it. */
  readonly restore?: ((feed: RecordLog) => Promise<void>) | undefined
  /** Fetches a join point for a store whose feed has been trimmed, or for an on-demand replica. */
  readonly fetchJoinPoint?: FetchJoinPoint | undefined
  /** Marks the store as damaged, so that the next start sets it aside and builds a new one. */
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

export type FollowContext = FollowDeps & { readonly conditions: Conditions<ReplicaCondition> }

/**
 * Applies records until the feed is lost, the store is reset to a newer block, or the signal is aborted.
 * Between records, it compacts the store. It also commits a reorg to a lower head once the applier stops
 * *holding it back*, which it does for a short time in case a higher head follows.
 */
export async function followFeed(
  applier: Applier,
  feed: RecordLog,
  deps: FollowContext & { readonly onRecords: () => void; readonly isLocalStore: boolean },
  signal: AbortSignal,
): Promise<void> {
  const { sharedStatus, conditions } = deps
  const stop = new AbortController()
  const batches = feed.tail(applier.position(), anySignal(signal, stop.signal))[Symbol.asyncIterator]()
  const progress = createProgress(applier, deps)

  // Flush once at the start, so that the applier's position is reported even if no record arrives.
  await retryWhileDiskFull(() => applier.flush(), deps, signal)
  updateConditions(applier, deps)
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

      // Commit less often while the replica is catching up and further records are waiting.
      const isEndFar = !sharedStatus.isReady() && applier.position() + records.length < sharedStatus.feedEnd()
      await retryWhileDiskFull(
        () => (isEndFar ? applier.buffer(records) : applier.apply(records)),
        { ...deps, applier },
        signal,
      )
      if (applier.wasReset()) return

      // A dev node may change its state without a block, so a master's local store may find a wrong state
      // root. Throw in that case, so that the master continues without the store. Halting at that block would
      // alert the operator.
      const haltReason = deps.isLocalStore && applier.followsDevNode() && applier.halted()
      if (haltReason) throw new Fault('store/state-root', haltReason)

      updateConditions(applier, deps)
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

/** Reports a bad frame at which the applier is halted, and a block about which masters differ. */
function updateConditions(applier: Applier, { conditions, sharedStatus }: FollowContext): void {
  const badFrame = applier.badFrame()
  sharedStatus.setBadFrame(badFrame)
  conditions.set(
    'replica/bad-frame',
    badFrame !== undefined,
    badFrame && { reason: applier.halted(), master: badFrame.producer },
  )

  const mismatch = applier.mismatch()
  conditions.set(
    'feed/masters-differ',
    mismatch !== undefined,
    mismatch && { mismatch: describeMismatch(mismatch) },
  )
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
    if (waitMs === undefined) return
    if ((await settlesWithin(deps.clock, nextBatch, waitMs)) || signal.aborted) return

    if (heldForMs !== undefined) await retryWhileDiskFull(() => applier.flush(), deps, signal)
    if (needsCompaction && applier.compactInMs() === 0)
      needsCompaction = await retryWhileDiskFull(() => applier.compact(), deps, signal)
  }
}

/** Runs a few compaction steps without waiting for the applier to be idle. */
async function compactBriefly(applier: Applier, deps: FollowContext, signal: AbortSignal): Promise<void> {
  for (let step = 0; step < COMPACTION_STEPS_PER_BATCH; step++)
    if (!(await retryWhileDiskFull(() => applier.compact(), deps, signal))) return
}

/** Waits for the next batch for at most `ms`. Returns whether it has arrived or failed in that time. */
async function settlesWithin(clock: Clock, nextBatch: Promise<unknown>, ms: number): Promise<boolean> {
  const timeout = Promise.withResolvers<boolean>()
  const timer = clock.after(ms, () => timeout.resolve(false))
  const settled = nextBatch.then(
    () => true,
    () => true, // the caller gets the error when it awaits the batch
  )

  const hasSettled = await Promise.race([settled, timeout.promise])
  timer.cancel()
  return hasSettled
}

/**
 * Runs `work`, retrying while the disk is full. Meanwhile nothing is applied, and gateways can still read the
 * stored blocks. If an `applier` is given, it compacts before each retry, which may free space.
 */
export async function retryWhileDiskFull<T>(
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
      if (!sharedStatus.isCatchingUp() || sharedStatus.applied() < sharedStatus.feedEnd()) return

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
