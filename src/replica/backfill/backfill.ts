/**
 * Backfill: downloads the old blocks that a store lacks, newest first, as far back as `--block-history`
 * reaches (the *window*). This file coordinates the work in the applier thread. Workers fetch, verify and
 * encode ranges of blocks (prepare-range.ts). The work is done in *rounds*:
 *
 * 1. A round takes ranges from one source: a snapshot or replica that has the next block, or else a master's
 *    node.
 * 2. Ranges are requested by number, so several can be in flight. They are stored in order, in short commits.
 * 3. The round is followed by a pause proportional to its duration, which keeps the duty cycle.
 *
 * A block is stored only if its hash is the parent hash of the store's oldest block. Backfill therefore needs
 * no state of its own, and resumes after a kill. A source counts as failed only if it cannot provide the
 * block with exactly that hash. A failure at an older block just ends the round.
 *
 * A *reset* restarts the store at a newer block when the feed skips a gap. The store *retains* its earlier
 * blocks, but hides them until backfill has fetched the blocks in between.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { assertStored } from '#base/lib/assert.ts'
import { Backoff } from '#base/lib/backoff.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { BlockRange, BlockSource } from '#cluster/link/codec/state-sync.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { OlderRows } from '#store/rows/older-rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import type { RangeFailure, RangeJob, PreparedRange } from './prepare-range.ts'
import { createProgress } from './progress.ts'
import type { Horizon } from '#base/lib/options.ts'
import { oldestWanted } from '#replica/sync/follow/block-history.ts'

/** Pause after a failure, and between checks while no block is missing. */
const IDLE_MS = 1_000
/** Cap of the backoff after failures. */
const RETRY_MS_MAX = 30_000
/** For this long, a node that cannot provide a block is not asked for it again. */
const REFUSAL_MS = 600_000
/** Consecutive failures of all sources after which backfill counts as stalled. */
const STALLED_FAILURES = 3
/** The number of blocks in one range. On mainnet, their rows take a few megabytes. */
const RANGE_BLOCKS = 16
/** The number of ranges in a round at a duty cycle of 100 %, where no pause follows the round. */
const FULL_DUTY_RANGES = 64
/** A commit takes no further block after this long, because a new head may be waiting. */
const COMMIT_MS = 4
/** Log index entries merged per commit. Merging this many takes about `COMMIT_MS`. */
const MERGED_POSTINGS_MAX = 12_000

const BACKFILL_CONDITIONS = ['backfill/pruned', 'backfill/stalled'] as const
type BackfillCondition = (typeof BACKFILL_CONDITIONS)[number]

/** The worker threads that fetch, verify and encode ranges of blocks. */
export interface RangeWorkers {
  /** The number of ranges in flight at a duty cycle of 100 %. */
  readonly rangesMax: number
  prepare(job: RangeJob): Promise<PreparedRange>
  /** Frees the workers' threads and connections until the next `prepare`. */
  release(): void
}

export interface BackfillDeps {
  readonly store: Pick<Store, 'view' | 'blockBytes'>
  readonly sharedStatus: SharedStatus
  /** Commits a change. Returns false if the store cannot be written now. */
  readonly commit: (change: (writer: StoreWriter) => void) => boolean
  /** Returns whether the disk has more free space than backfill must leave. */
  readonly hasFreeSpace: () => boolean
  /** Returns the addresses of the current masters. */
  readonly masters: () => readonly string[]
  /** Snapshots and other replicas, which are tried first. */
  readonly members?: BlockSource | undefined
  readonly workers: RangeWorkers
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly condition: { set(value: number, labels: { readonly code: BackfillCondition }): void }
}

interface BackfillSettings {
  /** Returns the block history window, which backfill fills. */
  readonly window: () => Horizon
  /** If true, backfill only closes the gap that a reset has left, down to the blocks that the reset retained. */
  readonly fillsOnlyGaps?: boolean
  /** The duty cycle, in percent. */
  readonly loadPercent: number
}

/** Backfills blocks until the signal is aborted. It waits until the replica is ready. */
export function runBackfill(
  settings: BackfillSettings,
  deps: BackfillDeps,
  signal: AbortSignal,
): Promise<void> {
  return new Backfill(settings, deps, signal).run()
}

/**
 * Turns a range into a job for the workers, which may cover only the newest blocks of the range. Returns
 * `pending` if the source will have the blocks later, and `absent` if they must come from another source.
 */
type Source = (range: BlockRange) => Promise<RangeJob | 'pending' | 'absent'>

/** The outcome of a round. */
type Round =
  | { readonly kind: 'stored'; readonly pauseMs: number }
  | { readonly kind: 'failed'; readonly failure: RangeFailure }
  /**
   * The source has declined, as in {@link Source}. A round is also `pending` if the store cannot be written
   * now.
   */
  | { readonly kind: 'pending' | 'absent' }

/** Why a master's node cannot provide the block `number` or any older one. It is not asked again until `untilMs`. */
interface Refusal {
  readonly number: number
  readonly failure: RangeFailure
  readonly untilMs: number
}

class Backfill {
  readonly #deps: BackfillDeps
  readonly #signal: AbortSignal
  readonly #window: () => Horizon
  readonly #fillsOnlyGaps: boolean
  readonly #loadPercent: number

  readonly #progress: ReturnType<typeof createProgress>
  readonly #conditions: Conditions<BackfillCondition>
  readonly #backoff = new Backoff({ minMs: IDLE_MS, maxMs: RETRY_MS_MAX })

  /** The lowest block number to fetch. It is raised when a block cannot be proven, so that backfill ends there. */
  #oldestMin = 0
  /** The oldest block of the state history, if no source had it. It is needed after all once that history grows. */
  #skipped: number | undefined
  /** The number of consecutive attempts in which no source has provided a block. */
  #failures = 0
  /**
   * While true, a round is a *probe* of a single block. It tests a source cheaply, and starts the first
   * worker.
   */
  #isProbing = true
  /** The master whose node provided the last blocks. */
  #preferred: string | undefined
  /** The recent refusals, by the master's address. */
  readonly #refusals = new Map<string, Refusal>()
  /** The block for which an invalid response was last logged. */
  #rejected: number | undefined

  /**
   * Returns the number of the block down to which the store is to be filled. That is the highest of three
   * limits: the block above one that cannot be proven, the start of the window and, if only gaps are filled,
   * the newest block that a reset has retained. Without such a block there is no gap, so the third limit is
   * the store's oldest block (`chainFrom`). The last two limits yield to the blocks that the state history needs.
   */
  readonly #oldestWanted = (storeView: StoreView): number =>
    Math.max(
      this.#oldestMin,
      Math.min(
        this.#historyBlocksFrom(),
        Math.max(
          oldestWanted(this.#window(), storeView, this.#deps.store),
          this.#fillsOnlyGaps ? (storeView.retainedTo() ?? storeView.chainFrom) : 0,
        ),
      ),
    )

  constructor(
    { window, loadPercent, fillsOnlyGaps = false }: BackfillSettings,
    deps: BackfillDeps,
    signal: AbortSignal,
  ) {
    this.#deps = deps
    this.#signal = signal
    this.#window = window
    this.#fillsOnlyGaps = fillsOnlyGaps
    this.#loadPercent = loadPercent

    this.#progress = createProgress(deps)
    this.#conditions = createConditions(BACKFILL_CONDITIONS, {
      log: deps.log,
      gauge: deps.condition,
      changed: deps.sharedStatus.setBackfillConditions,
    })
  }

  #historyBlocksFrom(): number {
    const number = this.#deps.sharedStatus.historyBlocksFrom()
    return number === this.#skipped ? number + 1 : number
  }

  async run(): Promise<void> {
    while (!this.#signal.aborted) {
      const missing = this.#showProgress()
      if (missing?.left === 0) this.#recover()

      let pauseMs = IDLE_MS
      if (missing?.next === undefined) this.#release()
      else pauseMs = await this.#step(missing.next, missing)
      await this.#sleep(pauseMs)
    }
  }

  /** Tries each source until one provides blocks. Returns the pause that must follow, in milliseconds. */
  async #step(next: BlockRef, missing: Missing): Promise<number> {
    const { members, masters, hasFreeSpace, clock } = this.#deps
    if (!hasFreeSpace())
      return this.#fail(next, {
        code: 'backfill/disk-low',
        reason: 'free disk space is below --min-free-disk',
      })

    // Try snapshots and other replicas first, to spare the nodes.
    if (members !== undefined) {
      const round = await this.#round(peerSource(members), next, missing)
      if (round.kind === 'failed') {
        members.reject(next.number)
        return this.#fail(next, round.failure)
      }
      if (round.kind === 'stored') return round.pauseMs
      if (round.kind === 'pending') return IDLE_MS
      // The round is `absent`: no snapshot or replica has the block.
    }

    // Then try each master's node, beginning with the one that provided the last blocks.
    this.#expireRefusals(next)
    const failures: RangeFailure[] = []
    const rank = (master: string): number => (master === this.#preferred ? 0 : 1)
    for (const master of masters().toSorted((a, b) => rank(a) - rank(b))) {
      // If this node has recently refused the block, reuse that failure instead of asking it again.
      const refusal = this.#refusals.get(master)
      const round: Round = refusal
        ? { kind: 'failed', failure: refusal.failure }
        : await this.#round(clientSource(master, next, missing), next, missing)
      if (round.kind === 'stored') {
        this.#preferred = master
        return round.pauseMs
      }
      if (round.kind !== 'failed') return IDLE_MS

      const { failure } = round
      if (failure.code === 'backfill/unprovable') return this.#endAbove(next, missing, failure)

      const isLasting = failure.code === 'backfill/pruned' || failure.code === 'backfill/rules-mismatch'
      if (!refusal && isLasting)
        this.#refusals.set(master, { number: next.number, failure, untilMs: clock.nowMs() + REFUSAL_MS })
      failures.push({ ...failure, reason: `${master}: ${failure.reason}` })
    }

    // Do without the oldest block of the state history, which is the feed's start block, if no node supplies it.
    const isOptional = this.#fillsOnlyGaps && missing.left === 1 && missing.gap === 1
    if (!isOptional) return this.#fail(next, combineFailures(failures))
    this.#skipped = next.number
    return 0
  }

  /** Forgets the refusals that have timed out, or that concern only blocks below `next`. */
  #expireRefusals(next: BlockRef): void {
    const { clock } = this.#deps
    for (const [master, { number, untilMs }] of this.#refusals)
      if (next.number > number || clock.nowMs() >= untilMs) this.#refusals.delete(master)
  }

  /**
   * Runs one round: stores ranges from one source, from the block `next` down. The round ends after a fixed
   * number of ranges, or earlier if the source declines, a range is incomplete, or the disk is low. It counts
   * as `stored` if it has stored any block.
   */
  async #round(source: Source, next: BlockRef, { gap }: Missing): Promise<Round> {
    const { workers, clock, hasFreeSpace } = this.#deps
    const isProbe = this.#isProbing
    const inFlightMax = Math.ceil((workers.rangesMax * this.#loadPercent) / 100)
    const ranges = this.#loadPercent < 100 ? inFlightMax : FULL_DUTY_RANGES
    const startMs = clock.nowMs()

    const inFlight: { readonly job: RangeJob; readonly prepared: Promise<PreparedRange> }[] = []
    /** The block at which the next requested range begins. */
    let newest = next.number
    let unrequested = Math.min(gap, isProbe ? 1 : ranges * RANGE_BLOCKS)
    let stored = 0
    let lastProgressMs = startMs
    let outcomeIfNoneStored: Round = { kind: 'pending' }

    while (!this.#signal.aborted && hasFreeSpace()) {
      // Request further ranges, until enough are in flight or the source declines.
      while (inFlight.length < inFlightMax && unrequested > 0) {
        const job = await source({ newest, count: Math.min(unrequested, RANGE_BLOCKS) })
        if (typeof job === 'string') {
          outcomeIfNoneStored = { kind: job }
          unrequested = 0
        } else {
          inFlight.push({ job, prepared: workers.prepare(job) })
          newest -= job.count
          unrequested -= job.count
        }
      }

      // Wait for the newest range, because blocks are stored in order.
      const first = inFlight.shift()
      if (first === undefined) break
      const { job } = first
      const { blocks, failure } = await first.prepared
      if (this.#signal.aborted) break

      // The source has failed only if it does not provide `next` itself, which is the round's first block.
      const lacksNext = stored === 0 && blocks[0]?.block.hash !== next.hash
      if (lacksNext) {
        const cause = blocks.length === 0 ? failure : undefined
        outcomeIfNoneStored = { kind: 'failed', failure: cause ?? OTHER_BLOCK }
      } else {
        outcomeIfNoneStored = { kind: 'pending' }
      }

      const count = await this.#store(blocks, job)
      if (count > 0) {
        stored += count
        const nowMs = clock.nowMs()
        // Include the pause that the duty cycle will add. A probe is not typical, and so is not timed.
        const msWithPause = isProbe ? undefined : ((nowMs - lastProgressMs) * 100) / this.#loadPercent
        this.#progress.copied(count, msWithPause, job.kind)
        lastProgressMs = nowMs
        this.#recover()
        this.#showProgress()
      }
      if (count < job.count) break
    }

    // Wait for the discarded ranges too, so that the next round does not add to the memory that they take.
    await Promise.all(inFlight.map(({ prepared }) => prepared))

    if (stored > 0) {
      this.#isProbing = false
      return { kind: 'stored', pauseMs: isProbe ? 0 : pauseAfter(clock.nowMs() - startMs, this.#loadPercent) }
    }
    if (outcomeIfNoneStored.kind === 'failed') this.#noteFailure(next, outcomeIfNoneStored.failure)
    return outcomeIfNoneStored
  }

  /**
   * Commits blocks for as long as each is the parent of the store's oldest block. Returns how many it has
   * stored.
   */
  async #store(blocks: readonly OlderRows[], { kind }: RangeJob): Promise<number> {
    const { store, commit, clock } = this.#deps
    let count = 0

    while (count < blocks.length && !this.#signal.aborted) {
      // Look up the next missing block again, because other tasks may have extended or reset the store.
      const missing = findMissing(store, this.#oldestWanted)
      let hash = missing?.next?.hash
      let isChildWithoutRules = missing?.isOldestWithoutRules
      const takeNext = (): OlderRows | undefined => {
        const rows = blocks[count]
        if (rows === undefined || rows.block.hash !== hash) return undefined
        // If a block has no trusted rules, its ancestors must be marked as having none either, because it is
        // not known since when the rules have been wrong. Discard a block that was requested from a node
        // before its child turned out to have none, so that it is fetched again.
        if (kind === 'client' && isChildWithoutRules && !rows.isWithoutRules) return undefined

        hash = rows.parent
        isChildWithoutRules = rows.isWithoutRules
        return rows
      }

      let rows = takeNext()
      const untilMs = clock.nowMs() + COMMIT_MS
      const write = (writer: StoreWriter): void => {
        while (rows !== undefined) {
          // `prependRows` returns the store's new oldest block. That is an older one if this block has linked
          // up with the blocks that a reset retained, and the next missing block must then be looked up again.
          const isOldest = writer.prependRows(rows) === rows.block.number
          count++
          rows = isOldest && clock.nowMs() < untilMs ? takeNext() : undefined
        }
      }

      if (rows === undefined || !commit(write)) break
      await this.#sleep(0)
    }

    // Merge the new entries of the log index (*postings*) now. The store's background maintenance would
    // otherwise do it, outside backfill's duty cycle.
    const shouldMerge = (): boolean =>
      withView(store, (storeView) => storeView.nextMaintenanceTask() === 'joinPostings')
    while (count > 0 && !this.#signal.aborted && shouldMerge()) {
      if (!commit((writer) => writer.joinPostings(MERGED_POSTINGS_MAX))) break
      await this.#sleep(0)
    }
    return count
  }

  /** Logs that one source has failed, and makes the next round a probe. Warns only once about an invalid block. */
  #noteFailure(block: BlockRef, { code, reason }: RangeFailure): void {
    this.#isProbing = true

    const fields = { block: describeBlock(block), code, reason }
    if (code !== 'backfill/unproven' || this.#rejected === block.number)
      return this.#deps.log.debug('cannot backfill block', fields)

    this.#rejected = block.number
    this.#deps.log.warn('backfill rejected an invalid block; trying other sources', fields)
  }

  /** Records that no source has provided the block. Returns the pause before the next attempt. */
  #fail(block: BlockRef, { code, reason }: RangeFailure): number {
    if (this.#signal.aborted) return 0

    const fields = { block: describeBlock(block), reason }
    if (code === 'backfill/pruned') {
      this.#conditions.withdraw('backfill/stalled')
      this.#conditions.set('backfill/pruned', true, fields)
      this.#failures = 0
    } else if (++this.#failures >= STALLED_FAILURES) {
      this.#conditions.withdraw('backfill/pruned')
      this.#conditions.set('backfill/stalled', true, { ...fields, cause: code })
    }

    this.#showProgress()

    // The replicas elect one of them to fetch from the nodes, and the others copy its blocks. Give up that role
    // if the failure persists, because another replica may reach a master. If the cause is known to last, give
    // it up at once, and free the workers too.
    const isLasting =
      code === 'backfill/pruned' || code === 'backfill/rules-mismatch' || code === 'backfill/disk-low'
    if (isLasting) this.#release()
    else if (this.#failures >= STALLED_FAILURES) this.#deps.members?.release()

    if (code === 'backfill/pruned') return RETRY_MS_MAX
    return this.#failures < STALLED_FAILURES ? IDLE_MS : this.#backoff.nextMs()
  }

  /** Ends backfill above a block that cannot be proven. Returns the pause that must follow, which is 0. */
  #endAbove(block: BlockRef, { oldest }: Missing, { reason }: RangeFailure): number {
    this.#oldestMin = oldest
    this.#deps.log.warn('backfill cannot go past this block: the node serves older ones', {
      block: describeBlock(block),
      reason,
    })
    return 0
  }

  /** Resets the failure count and the backoff, and clears the conditions. */
  #recover(): void {
    this.#failures = 0
    this.#backoff.reset()
    for (const code of BACKFILL_CONDITIONS) this.#conditions.set(code, false)
  }

  /** Frees the workers, and lets another replica fetch from the node. */
  #release(): void {
    this.#deps.members?.release()
    this.#deps.workers.release()
    this.#isProbing = true
  }

  /** Reports the progress, and returns the missing blocks, or undefined while the store is not ready. */
  #showProgress(): Missing | undefined {
    const { sharedStatus, store } = this.#deps
    const missing = sharedStatus.isReady() ? findMissing(store, this.#oldestWanted) : undefined
    if (missing !== undefined) this.#progress.show(missing, { isStopped: this.#conditions.all().length > 0 })
    return missing
  }

  #sleep(ms: number): Promise<void> {
    return this.#deps.clock.sleep(ms, this.#signal).catch(() => {}) // aborted: every loop ends
  }
}

const OTHER_BLOCK: RangeFailure = {
  code: 'backfill/unproven',
  reason: 'the source returned a different block',
}

/** Merges the failures of all masters. The result is `backfill/pruned` only if every node has pruned the block. */
function combineFailures(failures: readonly RangeFailure[]): RangeFailure {
  const reason = failures.map((failure) => failure.reason).join('; ') || 'no master is known'
  const unpruned = failures.find(({ code }) => code !== 'backfill/pruned')
  return { code: (unpruned ?? failures[0])?.code ?? 'backfill/unavailable', reason }
}

/** Creates the source that takes frames from snapshots and other replicas. */
function peerSource(members: BlockSource): Source {
  return async (range) => {
    const response = await members.fetch(range)
    const frames = response?.frames.slice(0, range.count) ?? []
    if (frames.length > 0) return { kind: 'replica', newest: range.newest, count: frames.length, frames }
    return response?.isPending ? 'pending' : 'absent'
  }
}

/** Creates the source that has the workers fetch blocks from a master's node. It never declines a range. */
function clientSource(master: string, next: BlockRef, { isOldestWithoutRules }: Missing): Source {
  return async (range) => ({
    kind: 'client',
    ...range,
    master,
    hash: range.newest === next.number ? next.hash : undefined,
    isChildWithoutRules: isOldestWithoutRules,
  })
}

/** The blocks that a store still lacks. */
interface Missing {
  /** Number of the oldest block that is stored in full. */
  readonly oldest: number
  readonly isOldestWithoutRules: boolean
  /** The number of blocks that the store has from its start block down. */
  readonly copied: number
  /** The number of blocks that remain to be backfilled. */
  readonly left: number
  /**
   * The number of blocks to fetch before backfill reaches those that a reset has retained. At most `left`.
   */
  readonly gap: number
  /** The next block to fetch, which is the parent of `oldest`. Undefined if no block is left. */
  readonly next?: BlockRef
}

/**
 * Determines which blocks remain to be backfilled. Returns undefined while the applier is moving the head in
 * several transactions.
 *
 * @param targetOf returns the number of the block down to which the store is to be filled
 */
function findMissing(
  store: BackfillDeps['store'],
  targetOf: (storeView: StoreView) => number,
): Missing | undefined {
  return withView(store, (storeView) => {
    const { chainFrom: oldest, headersFrom: base, catchingUpTo } = storeView
    if (catchingUpTo !== undefined) return undefined

    const left = Math.max(0, oldest - targetOf(storeView))
    const isOldestWithoutRules = storeView.isWithoutRules(oldest)
    // Count the blocks between `oldest` and the newest retained one, but fetch at least one: if the retained
    // block right below `oldest` is not its parent, it must be replaced.
    const gap = Math.min(left, Math.max(1, oldest - 1 - (storeView.retainedTo() ?? -1)))
    const counts = { oldest, isOldestWithoutRules, left, gap, copied: Math.max(0, base + 1 - oldest) }
    if (left === 0) return counts

    const hash = storeView.hashAt(oldest - 1)
    assertStored(hash !== undefined, 'a store has the headers of its start block and its oldest block')
    return { ...counts, next: { number: oldest - 1, hash } }
  })
}
