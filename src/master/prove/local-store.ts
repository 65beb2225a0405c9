/**
 * Supervises a master's local store: starts it when there is a source of state and enough disk space, tracks
 * whether the next block can be proven on it, and restarts or replaces it when it fails or hangs.
 *
 * The store itself is a replica's, with a state trie. A `LocalStoreHost` fills it and keeps it in sync with
 * the feed. The store is *proven* once it has the whole state, and its trie matches a state root. The
 * *executor*, the master's thread that executes blocks, only reads it.
 *
 * Invariants: no failure of the store stops a master that can do without it, and the store is not written while
 * the disk, which the node may share, is nearly full.
 */
import type { DiskWriter } from '#base/io/storage/disk-floor.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ExecutorClient, StoreObstacle } from '#master/execute/messages.ts'
import type { MasterConditions, MasterMetrics } from '#master/metrics.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { NO_REJOIN_PROGRESS, type RejoinProgress } from '#store/progress/shared-status.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { Ticker } from '#base/io/ticks.ts'

const POLL_INTERVAL_MS = 250
/**
 * The interval between polls of a store that is ready. It can be longer, because the executor reports any
 * problem that it runs into.
 */
const IDLE_INTERVAL_MS = 1_000
/** The backoff between restarts. It is reset if a store has run for an hour before it fails. */
const RESTART = { minMs: 1_000, maxMs: 600_000, stableMs: 3_600_000 }
/** A store that lags for less than this is not reported. */
const BEHIND_MS_MAX = 30_000
/**
 * How long a store may stay at a frame that it cannot apply, while the cluster moves on, before it counts as
 * damaged.
 */
const HALTED_MS_MAX = 600_000
/** A store that is behind and neither reads nor commits anything for this long is restarted. */
export const STALLED_MS_MAX = 300_000
/**
 * How long blocks wait for a store that makes no progress because it is ahead of the feed, which has lost its
 * newest records. That suffices for the store to follow the feed again if the lost blocks have been published
 * anew.
 */
const REJOIN_MS_MAX = 3_000
/** Time for the store's threads to stop, which includes a sync of the store. */
const STOP_MS_MAX = 60_000

const DEV_STATE_CHANGED =
  'dev node changed its state without a block; executing further blocks on the state that it reports'

/** Faults after which a store can never follow this feed again. */
const UNUSABLE: ReadonlySet<FaultCode | undefined> = new Set<FaultCode>([
  'store/damaged',
  'store/foreign',
  'store/schema',
  'store/part',
  'store/state-root',
  'state-sync/format',
  'feed/foreign',
  'feed/replaced',
  'feed/too-old',
  'replica/reorg-too-deep',
])

/** Runs the code that writes the store: a replica's, in threads of this process or in the simulator. */
export interface LocalStoreHost {
  /** Returns whether there is a store. A genesis file counts as one, at block 0. */
  exists(): boolean
  /** Returns whether one of its files is known to be damaged. The next start replaces that file, and keeps the others. */
  isMarkedDamaged?(): boolean
  /** Returns whether a replica, snapshot or peer is known from which an empty store can be filled. */
  hasSource(): boolean
  /**
   * True if there is a store, if the options name a source of state, or if the master expects other members,
   * which may be such a source.
   */
  readonly mayBeFilled: boolean
  /**
   * Returns the free disk space in bytes above a writer's *floor*, the share of `--min-free-disk` at which
   * that kind of writer must stop. It is negative below the floor.
   */
  spareBytes(writer: DiskWriter): number
  /**
   * Returns the free disk space that a new store is known to need, together with other copies of the state
   * that are in progress.
   */
  requiredBytes(identity: StoreIdentity): number
  /** Creates the store if needed, and starts to follow the feed. */
  start(identity: StoreIdentity): RunningStore
  /** Deletes the store, which is not running. Returns the bytes freed. */
  remove(): Promise<number>
}

/** A store whose threads have been started. */
export interface RunningStore {
  /**
   * Returns the store's current status.
   *
   * @throws the error with which the store has stopped
   */
  poll(): {
    /** True once the executor can open the store. */
    readonly isOpen: boolean
    /** True once it has reached the end that the feed had at its start. */
    readonly isCaughtUp: boolean
    /** True while it cannot apply a frame. */
    readonly isHalted: boolean
    /** True while it waits for records that the feed has lost. */
    readonly isAheadOfFeed?: boolean
    /** How far the store has compared its blocks with those of a feed that has lost records. */
    readonly rejoin?: RejoinProgress
    /** Why it is not being filled or proven now, if there is a reason. */
    readonly problem?: ConditionCode | undefined
    /** The fraction of the state from before the feed that it has. */
    readonly filled: number
    /** Rises with each feed record that it has processed, and with each commit. */
    readonly progress: number
  }
  stop(): Promise<void>
}

/**
 * The phase of the local store:
 * - `off`: no store is running.
 * - `starting`: a store from an earlier run is catching up with the feed.
 * - `filling`: the store lacks some of the state, or its trie.
 * - `behind`: the store is proven, but does not reach the master's head.
 * - `ready`: the next block can be proven on it.
 */
export type LocalStorePhase = 'off' | 'starting' | 'filling' | 'behind' | 'ready'

export interface LocalStoreDeps {
  readonly identity: StoreIdentity
  readonly executor: ExecutorClient
  readonly conditions: MasterConditions
  readonly metrics: MasterMetrics
  readonly isDevNode: boolean
  /** Called when the master switches between the store and its node's state. */
  readonly onSwitch: () => void
}

interface StoreSetup {
  readonly clock: Clock
  readonly log: Logger
  /**
   * True if the feed starts at genesis. Such a feed cannot skip a gap, and no replica can refill the store,
   * so the store is deleted only if it is unusable.
   */
  readonly isFromGenesis: boolean
  nodeServesState(): boolean
}

/** Runs the local store, and tracks its phase. */
export class LocalStore {
  /** Returns whether the master may be unable to prove blocks without the store. */
  readonly isRequired: () => boolean

  readonly #isFromGenesis: boolean
  readonly #host: LocalStoreHost
  readonly #clock: Clock
  readonly #log: Logger
  readonly #ticker: Ticker
  /** Set by `run`. */
  #deps: LocalStoreDeps | undefined

  #phase: LocalStorePhase
  #reason = 'the store is starting'
  /** When the current phase began. */
  #sinceMs: number

  /** True while a store that is being filled is worth waiting for. */
  #isProgressing = false
  #isHalted = false
  #rejoin: RejoinProgress | undefined = NO_REJOIN_PROGRESS
  /** A failure that the executor has reported, which the polling loop throws. */
  #failure: Fault | undefined

  /** The free space that a new store needs, estimated from the last one that was deleted for lack of space. */
  #requiredBytes = 0
  /** Set once a lack of disk space has prevented a start, so that it is logged only once. */
  #hasLackedSpace = false
  /** How often a store has stopped with a wrong state since one was last ready. */
  #wrongStates = 0

  constructor(host: LocalStoreHost, { clock, log, isFromGenesis, nodeServesState }: StoreSetup) {
    this.#isFromGenesis = isFromGenesis
    this.isRequired = () => isFromGenesis || !nodeServesState()
    this.#host = host
    this.#clock = clock
    this.#log = log
    this.#ticker = new Ticker(clock)

    this.#phase = host.exists() ? 'starting' : 'off'
    this.#sinceMs = clock.nowMs()
  }

  phase(): LocalStorePhase {
    return this.#phase
  }

  /** Returns why the phase is not `ready`. */
  reason(): string {
    return this.#reason
  }

  /** Returns whether the store is probably proven, so that it is ready or soon will be. */
  isExpected(): boolean {
    return this.#phase !== 'off' && this.#phase !== 'filling'
  }

  /** Returns whether the store has stopped at a frame that it cannot apply, so that waiting for it is in vain. */
  isHalted(): boolean {
    return this.#isHalted
  }

  /** Returns whether the store may still become ready: it is being filled, or waits to be restarted. */
  mayBecomeReady(): boolean {
    return this.#phase === 'off' ? this.#host.exists() : this.#phase === 'filling' && this.#isProgressing
  }

  /**
   * Returns how far the store has compared its blocks with those of a feed that has lost its newest records.
   * It is undefined once the store has caught up, and is not ahead of the feed.
   */
  rejoinProgress(): RejoinProgress | undefined {
    return this.#rejoin
  }

  /** Records that the executor could not use the store for a block. A damaged store is then replaced. */
  reportObstacle({ obstacle, reason }: StoreObstacle): void {
    const wasReady = this.#phase === 'ready'
    if (wasReady) this.#setPhase(obstacle === 'unproven' ? 'filling' : 'behind', reason)

    if (obstacle === 'error') this.#failure ??= new Fault('thread/failed', reason)
    if (obstacle === 'damaged') this.#failure = new Fault('store/damaged', reason)
    if (wasReady) this.#ticker.wake()
  }

  /**
   * Keeps the store running whenever that is possible, until the signal is aborted.
   *
   * @throws Fault thread/failed
   */
  async run(deps: LocalStoreDeps, signal: AbortSignal): Promise<void> {
    this.#deps = deps
    deps.metrics.localProving.set(0)
    const restarts = new RestartPolicy(RESTART)

    try {
      for (;;) {
        restarts.started(this.#clock.nowMs())
        const error = await this.#runUntilFailure(deps, signal)
        const { pauseMs } = restarts.failed(this.#clock.nowMs())

        if (hasDiverged(error, deps)) return this.#log.warn(DEV_STATE_CHANGED, { reason: messageOf(error) })
        if (this.#needsReplacing(error, deps.identity)) await this.#remove(messageOf(error))
        await this.#clock.sleep(pauseMs, signal)
      }
    } finally {
      this.#phase = 'off'
    }
  }

  /** Counts a failure, and returns whether deleting the whole store can help. */
  #needsReplacing(error: unknown, { feed }: StoreIdentity): boolean {
    const code = faultCode(error)

    // Keep the store if only one file is damaged, because the next start replaces that file.
    if (this.#host.isMarkedDamaged?.()) return false

    // Replace a store with a wrong state only once. If the new one is wrong too, the cause is in its sources.
    if (code === 'replica/wrong-state') {
      this.#wrongStates++
      return this.#wrongStates === 1
    }

    // Keep the store of a feed from genesis even if the feed has dropped records that it needs. Only a
    // snapshot can help, and restoring one replaces the store anyway.
    if (code === 'feed/too-old' && this.#isFromGenesis) return false

    // Keep the store if it has found another feed than the master has joined, because the master's may return.
    const found = error instanceof Fault ? error.detail['feed'] : undefined
    if (code === 'feed/replaced' && (found ?? feed) !== feed) return false

    return UNUSABLE.has(code)
  }

  /** Starts the store as soon as possible, and returns the error with which it has stopped. */
  async #runUntilFailure(deps: LocalStoreDeps, signal: AbortSignal): Promise<unknown> {
    let running: RunningStore | undefined
    try {
      while (!(await this.#mayStart(deps))) await this.#ticker.wait(IDLE_INTERVAL_MS, signal)

      this.#failure = undefined
      this.#isProgressing = true
      this.#isHalted = false
      if (this.#host.exists()) {
        this.#setPhase('starting', 'the store is starting')
      } else {
        this.#log.info('filling a local store, to prove blocks without witnesses')
        this.#setPhase('filling', 'the store is empty')
      }

      running = this.#host.start(deps.identity)
      return await this.#watch(running, deps, signal)
    } catch (error) {
      signal.throwIfAborted()
      if (hasDiverged(error, deps)) this.#setPhase('off', DEV_STATE_CHANGED)
      else this.#turnOff(messageOf(error))
      await deps.executor.request('closeStore', undefined)
      return error
    } finally {
      if (running !== undefined) await this.#stop(running)
    }
  }

  /**
   * Waits for the store to stop. A thread that is blocked cannot be terminated safely, because it may hold LMDB's
   * locks, so only a new process can write the store again.
   *
   * @throws Fault thread/failed if it does not stop, and the master could publish nothing without it
   */
  async #stop(running: RunningStore): Promise<void> {
    const { promise: failed, reject } = Promise.withResolvers<never>()

    // Report a store that does not stop in time. Keep waiting for it as long as the master can do without it.
    const check = (): void => {
      const reason = "the local store's thread is blocked, and only a restart of the master can replace it"
      this.#turnOff(reason)
      if (!this.isRequired()) timer = this.#clock.after(STOP_MS_MAX, check)
      else reject(new Fault('thread/failed', reason))
    }
    let timer = this.#clock.after(STOP_MS_MAX, check)

    await Promise.race([running.stop(), failed]).finally(() => timer.cancel())
  }

  /** Returns whether the store has a source and enough disk space. It may delete a store to free space for the node. */
  async #mayStart({ identity }: LocalStoreDeps): Promise<boolean> {
    const exists = this.#host.exists()
    if (!exists && !this.#host.hasSource()) return false

    const required = exists ? 0 : Math.max(this.#requiredBytes, this.#host.requiredBytes(identity))
    const lacking = required - this.#host.spareBytes(exists ? this.#diskWriter() : 'stateCopy')
    if (lacking <= 0) return true

    const reason = `the store needs ${Math.ceil(lacking / 2 ** 20)} MiB more free disk space (--min-free-disk)`
    if (exists) this.#turnOff(reason)
    else if (!this.#hasLackedSpace) this.#log.info('not filling a local store; using witnesses', { reason })
    this.#hasLackedSpace = true

    // Delete the store, because the node may need the space, and fill a new one only when twice its size is free. A
    // master that depends on its store keeps it, and only stops writing to it.
    if (exists && !this.isRequired()) this.#requiredBytes = 2 * (await this.#remove(reason))
    return false
  }

  /**
   * Returns the kind of writer whose floor of free disk space applies to the store. A store that the master
   * depends on gets the lower floor of `blocks`.
   */
  #diskWriter(): DiskWriter {
    return this.isRequired() ? 'blocks' : 'localStore'
  }

  /** Polls the store and updates the phase, until the store fails. */
  async #watch(running: RunningStore, deps: LocalStoreDeps, signal: AbortSignal): Promise<never> {
    /** The store's progress counter, and when it last changed. */
    let last = { progress: -1, atMs: 0 }
    const intervalMs = () => (this.#phase === 'ready' ? IDLE_INTERVAL_MS : POLL_INTERVAL_MS)

    for (; ; await this.#ticker.wait(intervalMs(), signal)) {
      const { isOpen, isCaughtUp, isHalted, isAheadOfFeed, rejoin, problem, filled, progress } =
        running.poll()
      this.#isHalted = isHalted
      this.#rejoin = isAheadOfFeed || !isCaughtUp ? rejoin : undefined
      if (progress !== last.progress) last = { progress, atMs: this.#clock.nowMs() }

      if (this.#host.spareBytes(this.#diskWriter()) < 0)
        throw new Fault('store/disk-low', 'free disk space is below --min-free-disk')
      deps.metrics.localStoreFilled.set(filled)
      if (!isOpen) continue

      // Decide whether blocks should wait for the store. It must be catching up with the feed, or have
      // received some of the older state. It must not itself be waiting for blocks that the feed has lost,
      // because it cannot go on until the master publishes them.
      const awaitsMaster = isAheadOfFeed && this.#clock.nowMs() - last.atMs > REJOIN_MS_MAX
      this.#isProgressing = !awaitsMaster && (filled > 0 || !isCaughtUp)

      const obstacle = await deps.executor.request('checkStore', undefined)
      if (this.#failure !== undefined) throw this.#failure
      this.#updatePhase(obstacle, isCaughtUp)

      const behindMs = this.#phase === 'behind' ? this.#clock.nowMs() - this.#sinceMs : 0
      this.#throwIfStuck(behindMs, last.atMs)
      this.#updateCondition(deps.conditions, behindMs, problem)
    }
  }

  /**
   * Sets the phase from the obstacle that the executor has found in the store, if any. A store that merely
   * lags stays `starting` until it has caught up with the feed once.
   *
   * @throws Fault thread/failed if the executor cannot read the store
   */
  #updatePhase(found: StoreObstacle | undefined, isCaughtUp: boolean): void {
    if (found === undefined) this.#setPhase('ready', '')
    else if (found.obstacle === 'error') throw new Fault('thread/failed', found.reason)
    else if (found.obstacle === 'unproven') this.#setPhase('filling', found.reason)
    else if (isCaughtUp || this.#phase !== 'starting') this.#setPhase('behind', found.reason)
  }

  /**
   * Fails a store that has been behind for too long, because it is halted at a frame or makes no progress.
   *
   * @param progressAtMs when the store last made progress
   */
  #throwIfStuck(behindMs: number, progressAtMs: number): void {
    if (this.#isHalted && behindMs > HALTED_MS_MAX && !this.#isFromGenesis)
      throw new Fault('store/damaged', 'the store cannot apply a block that the cluster has accepted')

    // Restart a stalled store without deleting it, because an outage of the feed has the same symptoms.
    if (!this.#isHalted && Math.min(behindMs, this.#clock.nowMs() - progressAtMs) > STALLED_MS_MAX)
      throw new Fault('master/local-store', 'the store has stopped following the feed')
  }

  /** Sets the condition `master/local-store` while the store has a problem or has lagged for long, and else clears it. */
  #updateCondition(conditions: MasterConditions, behindMs: number, problem: ConditionCode | undefined): void {
    // Report the store's own problem while it is being filled or is damaged, and otherwise only a long lag.
    const lag = behindMs > BEHIND_MS_MAX ? this.#reason : undefined
    const reason = this.#phase === 'filling' || problem === 'store/damaged' ? problem : lag

    // Do not report that an optional store has no source of state. The replicas report that themselves, with the remedy,
    // and it may last for months.
    const isTolerated = reason === ('state-sync/no-source' satisfies ConditionCode) && !this.isRequired()
    conditions.set('master/local-store', reason !== undefined && !isTolerated, reason ? { reason } : {})
  }

  /** Deletes the store, and returns the bytes freed, which are 0 if that fails. */
  async #remove(reason: string): Promise<number> {
    try {
      const bytes = await this.#host.remove()
      this.#log.warn('deleted the local store; a new one is filled when there is a source and room', {
        reason,
      })
      return bytes
    } catch (error) {
      this.#log.debug('cannot delete the local store', { reason: messageOf(error) })
      return 0 // the condition stays active, and the next failure tries again
    }
  }

  /** Sets the phase `off`, and raises the condition `master/local-store`. */
  #turnOff(reason: string): void {
    this.#setPhase('off', reason)
    this.#deps?.conditions.set('master/local-store', true, { reason })
  }

  #setPhase(phase: LocalStorePhase, reason: string): void {
    const before = this.#phase
    this.#reason = reason
    if (phase === before) return

    this.#phase = phase
    this.#sinceMs = this.#clock.nowMs()
    if (phase === 'ready') this.#wrongStates = 0

    // Announce the change only if the master starts or stops proving blocks on the store.
    if (phase !== 'ready' && before !== 'ready') return
    if (phase === 'ready') this.#log.info('proving blocks on the local store, if their rules are known')
    else this.#log.info('not proving blocks on the local store', { reason })
    this.#deps?.metrics.localProving.set(phase === 'ready' ? 1 : 0)
    this.#deps?.onSwitch()
  }
}

/**
 * Returns whether the state roots of a development node, such as anvil, no longer follow from its blocks, so
 * that no new store would help.
 */
function hasDiverged(error: unknown, { isDevNode }: LocalStoreDeps): boolean {
  return isDevNode && faultCode(error) === 'store/state-root'
}
