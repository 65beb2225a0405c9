/**
 * Reads that do not wait for the disk (decision 96).
 *
 * Store reads are synchronous, so a read of a *cold* page, which is not in the kernel's page cache, would
 * block the thread. Work therefore runs as a *trial*: an attempt in which such a read, a *miss*, starts a
 * *load* of the page in the background and throws `WOULD_BLOCK`. The code that reads accounts and storage for
 * the EVM catches that error and guesses the value, so that execution goes on and finds further cold pages.
 * The work is repeated once the pages have arrived.
 *
 * Invariant: the outcome of a trial that has missed a page is discarded, whether it is a result or an error.
 */
import { assert } from '#base/lib/assert.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { FairQueue } from '#base/lib/fairness/fair-queue.ts'

/**
 * The error of a miss. It is one shared instance, because capturing a stack trace for each miss is expensive.
 */
export const WOULD_BLOCK = new Error('the read would have to wait for the disk')

/**
 * The maximum number of loads in flight for one thread. Further loads are queued, and start round-robin by
 * caller.
 */
export const LOADS_MAX = 64
/** The maximum number of loads that one prefetch may have queued or in flight. */
const QUEUED_MAX = 32 * LOADS_MAX
/** The maximum number of trials of one piece of work. After that, its reads block. */
export const TRIALS_MAX = 32
/** The number of misses that ends a trial, because a wrong guess can lead to any number of useless reads. */
export const MISSES_MAX = 256
/**
 * The time that trials may take beyond what blocking reads of their misses would have taken. `guessing`
 * applies to one trial after its first miss, and `trials` to all trials of one piece of work together.
 */
const ALLOWANCE_MS = { guessing: 2, trials: 10 }
/** How long `isCold` stays true after a miss. */
const COLD_MS = 30_000
/**
 * The size of the sample that `prefetch` reads first. If none of the sample misses a page, it assumes that
 * the other items are in memory too. The sample has `cold` items while `isCold` is true and otherwise `warm`
 * items, plus a `share` of all items. From `itemsMin` items on, a sample is always worth its cost.
 */
const SAMPLE = { warm: 2, cold: 16, share: 1 / 64, itemsMin: 32 }
/** The weight of the newest load in the moving average of their durations. */
const NEWEST_READ_WEIGHT = 1 / 16

/** Bytes of an open file, or the directory entries and inodes on a path. */
export interface FileRange {
  readonly file: number | string
  readonly offset: number
  readonly length: number
}

/** Loads ranges into the page cache in the background, and calls `PageCache.collect` when some have finished. */
export interface PageLoader {
  nowMs(): number
  start(id: number, range: FileRange): void
  /**
   * Returns a finished load and its duration, or undefined if there is none. With `wait`, it may block until
   * one finishes. A failed load counts as finished.
   */
  take(mode: 'wait' | 'poll'): { readonly id: number; readonly ms: number } | undefined
}

/** The trials of one piece of work, such as a call. */
export class Trials {
  readonly caller: CallerKey

  /** The number of trials that have been discarded. */
  discarded = 0
  /** The number of misses in the current trial. */
  misses = 0
  /** The number of misses in all trials. */
  totalMisses = 0
  /** True once a trial has missed contract code. Reading an account then also starts to load its code. */
  hasMissedCode = false

  /** The time that all trials have run. */
  spentMs = 0
  /** The time that all trials had run at the current trial's first miss. */
  missedAtMs = 0
  /** The value of `spentMs` when the last trial was discarded. */
  #discardedMs = 0

  /** The number of loads that are queued or in flight. */
  loads = 0
  /** Called when `loads` drops to 0. */
  onLoaded: (() => void) | undefined

  constructor(caller?: CallerKey) {
    this.caller = caller
  }

  /** Discards the current trial, and returns the milliseconds that it has run. */
  next(): number {
    const beforeMs = this.#discardedMs
    this.#discardedMs = this.spentMs
    this.discarded++
    this.misses = 0
    return this.spentMs - beforeMs
  }
}

/** The background read of one range, shared by all trials that have missed it. */
interface Load {
  readonly key: string
  readonly range: FileRange
  /**
   * The work that waits for this load. Each waiter has its own entry in the queue, so that it does not wait
   * behind another caller's reads.
   */
  readonly waiting: Set<Trials>
  isStarted: boolean
}

/** Runs the trials of one thread, and loads the pages that they miss. */
export class PageCache {
  /** The trials of the running work. Undefined while reads may block. */
  trials: Trials | undefined
  /** Ends a blocking wait early if it returns true, such as at the deadline of the thread's job. */
  isAborted: (() => boolean) | undefined
  /**
   * Set while the running work has guessed the values of keys that this replica has yet to fetch. Its outcome
   * is then discarded, as after a miss.
   */
  hasGuessedKeys = false

  readonly #loader: PageLoader
  /** All queued and started loads, by file and offset. */
  readonly #loads = new Map<string, Load>()
  /** The started loads, by id. */
  readonly #inFlight = new Map<number, Load>()
  readonly #queue = new FairQueue<{ readonly load: Load; readonly trials: Trials }>()
  #lastId = 0

  /** The time at which `trials` was last set. */
  #runsSinceMs = 0
  #coldUntilMs = 0
  /** The moving average of a read's duration. */
  #readMs = 1

  constructor(loader: PageLoader) {
    this.#loader = loader
  }

  /** True if the running work will be discarded, and may have used guesses. It must have no effects. */
  get hasMissed(): boolean {
    return this.hasGuessedKeys || (this.trials !== undefined && this.trials.misses > 0)
  }

  /** True if this thread has recently missed a page. */
  get isCold(): boolean {
    return this.#loader.nowMs() < this.#coldUntilMs
  }

  /**
   * Returns true if calling `prefetch` for this many items is worthwhile. For a few items while the cache is
   * warm, its sample would add much to their cost, and probably find no cold page.
   */
  isWorthSampling(items: number): boolean {
    return items >= SAMPLE.itemsMin || (items > 1 && this.isCold)
  }

  /** Runs `work` as a trial or a part of one. Without `trials`, its reads block even within a trial. */
  run<T>(trials: Trials | undefined, work: () => T): T {
    const outer = this.trials
    this.#switchTo(trials)
    try {
      return work()
    } finally {
      this.#switchTo(outer)
    }
  }

  /** Starts loading what a read of the running trial has missed. @throws WOULD_BLOCK */
  miss(ranges: readonly FileRange[]): never {
    const { trials } = this
    assert(trials !== undefined, 'only a read in a trial can miss a page')

    if (trials.misses === 0) trials.missedAtMs = this.#spentMs(trials)
    trials.misses++
    trials.totalMisses++
    this.#coldUntilMs = this.#loader.nowMs() + COLD_MS

    for (const range of ranges) {
      const key = `${range.file} ${range.offset}`
      const load = this.#loads.get(key) ?? { key, range, waiting: new Set(), isStarted: false }
      if (load.waiting.has(trials)) continue

      this.#loads.set(key, load)
      load.waiting.add(trials)
      trials.loads++
      if (!load.isStarted) this.#queue.add(trials.caller, { load, trials })
    }

    this.collect()
    throw WOULD_BLOCK
  }

  /**
   * Ends the running trial if it has missed a page, and so will be discarded. Call it before a side effect,
   * or before work that would find no further cold pages.
   *
   * @throws WOULD_BLOCK
   */
  endIfMissed(): void {
    if (this.hasMissed) throw WOULD_BLOCK
  }

  /**
   * Ends the running trial if it has too many misses, or has run on guesses for longer than those misses
   * would have blocked.
   *
   * @throws WOULD_BLOCK
   */
  limitGuessing(): void {
    const { trials } = this
    if (trials === undefined || trials.misses === 0) return

    const guessingMs = this.#spentMs(trials) - trials.missedAtMs
    const budgetMs = ALLOWANCE_MS.guessing + trials.misses * this.#readMs
    if (trials.misses >= MISSES_MAX || guessingMs > budgetMs) throw WOULD_BLOCK
  }

  /**
   * Returns true if another trial is worthwhile: the work has had fewer than `TRIALS_MAX`, and together they
   * have run no longer than blocking reads would have, plus an allowance.
   *
   * @param misses the number of blocking reads to compare with; by default, the misses so far
   */
  isWorthRepeating(trials: Trials, misses = trials.totalMisses): boolean {
    const budgetMs = ALLOWANCE_MS.trials + misses * this.#readMs
    return trials.discarded < TRIALS_MAX && this.#spentMs(trials) <= budgetMs
  }

  /** Resolves when the missed pages have arrived, or after `cancel`. */
  loaded(trials: Trials): Promise<void> {
    return new Promise((resolve) => {
      if (trials.loads === 0) resolve()
      else trials.onLoaded = resolve
    })
  }

  /**
   * Blocks the thread until the missed pages have arrived, and returns true. If `isAborted` ends the wait
   * first, cancels the trials and returns false.
   */
  waitFor(trials: Trials): boolean {
    while (trials.loads > 0 && this.isAborted?.() !== true) this.collect('wait')
    if (trials.loads === 0) return true

    this.cancel(trials)
    return false
  }

  /**
   * Lets the reads of the running trial block from now on, if it has missed nothing so far and has already
   * run too long to be worth repeating.
   */
  blockIfLong(trials: Trials | undefined): void {
    if (trials === this.trials && trials?.misses === 0 && !this.isWorthRepeating(trials))
      this.#switchTo(undefined)
  }

  /** Returns whether a load still needs this file. */
  isLoading(file: FileRange['file']): boolean {
    for (const { range } of this.#loads.values()) if (range.file === file) return true
    return false
  }

  /**
   * Ends the wait of `trials`, which must not be used again. `collect` then drops its loads that have not
   * started.
   */
  cancel(trials: Trials): void {
    trials.loads = 0
    trials.onLoaded?.()
  }

  /**
   * Loads the pages that `read` needs for all items concurrently, so that the real reads find them in memory.
   * `read` may get guesses and run many times, so it must have no effects. If a first sample of the items
   * misses no page, the other items are skipped.
   *
   * @throws WOULD_BLOCK within a trial, instead of waiting; whatever `read` throws without having missed a page
   */
  prefetch<T>(items: readonly T[], read: (item: T) => unknown): void {
    if (items.length === 0) return
    this.endIfMissed()

    if (this.trials === undefined) this.#prefetchBlocking(items, read)
    else this.#prefetchWithinTrial(this.trials, items, read)
  }

  /**
   * Prefetches as part of the running trial. It reads each item at most once and does not wait, because the
   * trial's owner waits for the missed pages and then repeats the whole trial.
   *
   * @throws WOULD_BLOCK if any item has missed a page
   */
  #prefetchWithinTrial<T>(trials: Trials, items: readonly T[], read: (item: T) => unknown): void {
    const sampleSize = this.#sampleSize(items.length)
    const missesBefore = trials.totalMisses

    let missedItems = 0
    for (const [i, item] of interleaved(items, sampleSize).entries()) {
      if (i >= sampleSize && !this.#isWorthContinuing(trials, missedItems / i, items.length - i)) break
      if (trials.totalMisses - missesBefore >= MISSES_MAX) break

      if (this.#runAndDetectMiss(trials, () => read(item))) missedItems++
    }

    // Restore the trial's count of misses, which `#runAndDetectMiss` has reset for each item.
    trials.misses = trials.totalMisses - missesBefore
    if (trials.misses > 0) throw WOULD_BLOCK
  }

  /**
   * Prefetches outside of any trial, and blocks until the pages have arrived. It works in rounds, each of
   * which repeats the items that missed in the round before, because a loaded page may lead to another cold one.
   */
  #prefetchBlocking<T>(items: readonly T[], read: (item: T) => unknown): void {
    const trials = new Trials()
    const sampleSize = this.#sampleSize(items.length)

    for (let round = interleaved(items, sampleSize); round.length > 0; trials.next()) {
      const missed: T[] = []
      for (const [i, item] of round.entries()) {
        if (i >= sampleSize && !this.#isWorthContinuing(trials, missed.length / i, round.length - i)) break

        // Let a full queue of loads drain first. Give up if that wait is aborted.
        if (trials.loads >= QUEUED_MAX && !this.waitFor(trials)) return

        if (this.#runAndDetectMiss(trials, () => read(item))) missed.push(item)
      }

      const shouldRepeat = this.waitFor(trials) && this.isWorthRepeating(trials)
      round = shouldRepeat ? missed : []
    }
  }

  /** Returns how many items a prefetch reads before it decides whether to read the others (see `SAMPLE`). */
  #sampleSize(items: number): number {
    return (this.isCold ? SAMPLE.cold : SAMPLE.warm) + SAMPLE.share * items
  }

  /**
   * Returns whether a prefetch should go on after its sample: it has missed a page, and has not yet taken
   * longer than blocking reads would. Those reads include the misses expected of the remaining items.
   * Otherwise one early pause of this thread would end the prefetch, and all remaining reads would block.
   *
   * @param missRate the share of this round's items so far that have missed a page
   */
  #isWorthContinuing(trials: Trials, missRate: number, itemsLeft: number): boolean {
    const expectedMisses = trials.totalMisses + missRate * itemsLeft
    return expectedMisses !== 0 && this.isWorthRepeating(trials, expectedMisses)
  }

  /** Takes the finished loads, and starts queued ones in their place. With `wait`, it may block for the first. */
  collect(mode: 'wait' | 'poll' = 'poll'): void {
    for (let done = this.#loader.take(mode); done !== undefined; done = this.#loader.take('poll'))
      this.#finishLoad(done.id, done.ms)
    this.#startQueuedLoads()
  }

  /** Removes a finished load, and wakes the work for which it was the last one. */
  #finishLoad(id: number, durationMs: number): void {
    const { key, waiting } = this.#inFlight.get(id) as Load
    this.#inFlight.delete(id)
    this.#loads.delete(key)
    this.#readMs += NEWEST_READ_WEIGHT * (durationMs - this.#readMs)

    for (const trials of waiting) {
      const isCancelled = trials.loads <= 0
      if (isCancelled) continue
      trials.loads--
      if (trials.loads === 0) trials.onLoaded?.()
    }
  }

  #startQueuedLoads(): void {
    while (this.#inFlight.size < LOADS_MAX) {
      const next = this.#queue.take()
      if (next === undefined) return
      const { load, trials } = next
      if (load.isStarted) continue

      if (trials.loads > 0) {
        load.isStarted = true
        this.#lastId++
        this.#inFlight.set(this.#lastId, load)
        this.#loader.start(this.#lastId, load.range)
      } else {
        // The work was cancelled, so drop the load unless other work waits for it too.
        const wasWaiting = load.waiting.delete(trials)
        if (wasWaiting && load.waiting.size === 0) this.#loads.delete(load.key)
      }
    }
  }

  /** Runs `work` as part of a trial, and returns true if it has missed a page. An error after a miss is ignored. */
  #runAndDetectMiss(trials: Trials, work: () => unknown): boolean {
    trials.misses = 0
    try {
      this.run(trials, work)
    } catch (error) {
      if (trials.misses === 0) throw error
    }
    return trials.misses > 0
  }

  /** Makes `trials` the running work, and charges the time since the last switch to the previous one. */
  #switchTo(trials: Trials | undefined): void {
    const nowMs = this.#loader.nowMs()
    if (this.trials !== undefined) this.trials.spentMs += nowMs - this.#runsSinceMs
    this.#runsSinceMs = nowMs
    this.trials = trials
  }

  /** Returns the time that all trials of a piece of work have run, including the one that is running now. */
  #spentMs(trials: Trials): number {
    return trials.spentMs + (trials === this.trials ? this.#loader.nowMs() - this.#runsSinceMs : 0)
  }
}

/**
 * Reorders items into runs of about `count` evenly spaced ones. The first run is then a fair sample, whereas
 * neighbouring items tend to be all cached or all cold.
 */
function interleaved<T>(items: readonly T[], count: number): T[] {
  const stride = Math.ceil(items.length / count)
  const result: T[] = []
  for (let first = 0; first < stride; first++)
    for (let i = first; i < items.length; i += stride) result.push(items[i] as T)
  return result
}

/** Creates the page cache of a store that is in memory, whose reads never miss. */
export function alwaysWarm(): PageCache {
  return new PageCache({ nowMs: () => 0, start() {}, take: () => undefined })
}
