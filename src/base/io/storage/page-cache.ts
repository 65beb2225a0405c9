/**
 * Reads that do not wait for the disk (decision 96).
 *
 * Store reads are synchronous. During a *trial*, one that meets a page outside the kernel's page cache starts loading it
 * and throws `WOULD_BLOCK`. A state view guesses instead, so that execution goes on to find further cold pages. The work is
 * repeated once they have arrived.
 *
 * Invariant: the outcome of a trial that has missed a page is discarded, whether it is a result or an error.
 */
import { assert } from '#base/lib/assert.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { FairQueue } from '#base/lib/fairness/fair-queue.ts'

/** Shared, because capturing a stack trace for each miss is expensive. */
export const WOULD_BLOCK = new Error('the read would have to wait for the disk')

/** Reads in flight for one thread. Further ones wait, and callers take turns. */
export const LOADS_MAX = 64
/** The loads that one prefetch may have queued. */
const QUEUED_MAX = 32 * LOADS_MAX
/** Trials of one piece of work, after which its reads block. */
export const TRIALS_MAX = 32
/** A trial ends at this many misses, since a wrong guess can lead to any number of useless reads. */
export const MISSES_MAX = 256
/** The time that one trial may run on guesses, and that all may take together, beyond the waiting that they save. */
const ALLOWANCE_MS = { guessing: 2, trials: 10 }
/** The disk counts as in use for this long after a miss. */
const COLD_MS = 30_000
/** The items that `prefetch` tries before it concludes that the others are in memory too. */
const SAMPLE = { warm: 2, cold: 16, share: 1 / 64, itemsMin: 32 }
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
  /** Returns a finished load and its duration. A failed one counts as finished. */
  take(mode: 'wait' | 'poll'): { readonly id: number; readonly ms: number } | undefined
}

/** The trials of one piece of work, such as a call. */
export class Trials {
  readonly caller: CallerKey
  /** The trials that have been discarded. */
  discarded = 0
  /** The misses of the current trial, and of all. */
  misses = 0
  totalMisses = 0
  /** The time that all trials have run, and its value at the current trial's first miss. */
  spentMs = 0
  missedAtMs = 0
  hasMissedCode = false
  /** The loads that are queued or in flight. */
  loads = 0
  onLoaded: (() => void) | undefined
  #discardedMs = 0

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

interface Load {
  readonly key: string
  readonly range: FileRange
  /** Each of these has its own place in the queue, so that none waits behind another caller's reads. */
  readonly waiting: Set<Trials>
  isStarted: boolean
}

/** Runs the trials of one thread, and loads the pages that they miss. */
export class PageCache {
  /** Set while reads must not block. */
  trials: Trials | undefined
  /** Ends a blocking wait early if it returns true, such as at the deadline of the thread's job. */
  isAborted: (() => boolean) | undefined
  /** Set while the running work has guessed keys that the store lacks, which counts as a miss. */
  hasGuessedKeys = false
  readonly #loader: PageLoader
  readonly #loads = new Map<string, Load>()
  readonly #inFlight = new Map<number, Load>()
  readonly #queue = new FairQueue<{ readonly load: Load; readonly trials: Trials }>()
  #lastId = 0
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

  /** Returns false if the sample of `prefetch` would add much to the cost of so few items, and probably find nothing. */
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
    if (trials.misses++ === 0) trials.missedAtMs = this.#spentMs(trials)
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

  /** Ends a trial that will be discarded. Call it before an effect, or before work that finds no further pages. @throws WOULD_BLOCK */
  endIfMissed(): void {
    if (this.hasMissed) throw WOULD_BLOCK
  }

  /** Ends a trial that has run on guesses for longer than its misses would have blocked. @throws WOULD_BLOCK */
  limitGuessing(): void {
    const { trials } = this
    if (trials === undefined || trials.misses === 0) return
    const guessingMs = this.#spentMs(trials) - trials.missedAtMs
    if (trials.misses >= MISSES_MAX || guessingMs > ALLOWANCE_MS.guessing + trials.misses * this.#readMs)
      throw WOULD_BLOCK
  }

  /** Returns false once the trials are used up, or have taken longer than blocking reads would have. */
  isWorthRepeating(trials: Trials, misses = trials.totalMisses): boolean {
    const budgetMs = ALLOWANCE_MS.trials + misses * this.#readMs
    return trials.discarded < TRIALS_MAX && this.#spentMs(trials) <= budgetMs
  }

  /** Resolves when the missed pages have arrived, or after `cancel`. */
  loaded(trials: Trials): Promise<void> {
    return new Promise((resolve) => (trials.loads === 0 ? resolve() : (trials.onLoaded = resolve)))
  }

  /** Like `loaded`, for a thread that may block. Returns false, and cancels the trials, if it was aborted. */
  waitFor(trials: Trials): boolean {
    while (trials.loads > 0 && this.isAborted?.() !== true) this.collect('wait')
    if (trials.loads === 0) return true
    this.cancel(trials)
    return false
  }

  /** Lets the reads of a trial block from now on, if it has missed nothing and is already too long to repeat. */
  blockIfLong(trials: Trials | undefined): void {
    if (trials === this.trials && trials?.misses === 0 && !this.isWorthRepeating(trials))
      this.#switchTo(undefined)
  }

  /** Returns whether a load still needs this file. */
  isLoading(file: FileRange['file']): boolean {
    for (const { range } of this.#loads.values()) if (range.file === file) return true
    return false
  }

  /** Drops the loads that have not started. `trials` must not be used again. */
  cancel(trials: Trials): void {
    trials.loads = 0
    trials.onLoaded?.()
  }

  /**
   * Loads the pages that `read` needs for all items side by side, so that the real reads find them in memory. `read` may
   * get guesses and run many times, so it must have no effects. It gets only a sample of the items if those are in memory.
   *
   * @throws WOULD_BLOCK within a trial, instead of waiting; whatever `read` throws without having missed a page
   */
  prefetch<T>(items: readonly T[], read: (item: T) => unknown): void {
    if (items.length === 0) return
    const outer = this.trials
    this.endIfMissed()
    const trials = outer ?? new Trials()
    const sample = (this.isCold ? SAMPLE.cold : SAMPLE.warm) + SAMPLE.share * items.length
    const missesBefore = trials.totalMisses
    for (let left = interleaved(items, sample); left.length > 0; trials.next()) {
      const missed: T[] = []
      for (const [i, item] of left.entries()) {
        // The items to come count too, or one early pause of this thread would leave all of them to blocking reads.
        const expected = trials.totalMisses + (missed.length / i) * (left.length - i)
        if (i >= sample && (expected === 0 || !this.isWorthRepeating(trials, expected))) break
        if (!outer && trials.loads >= QUEUED_MAX && !this.waitFor(trials)) return
        if (outer && trials.totalMisses - missesBefore >= MISSES_MAX) break
        if (this.#misses(trials, () => read(item))) missed.push(item)
      }
      if (outer) {
        outer.misses = outer.totalMisses - missesBefore
        if (outer.misses > 0) throw WOULD_BLOCK
        return
      }
      left = this.waitFor(trials) && this.isWorthRepeating(trials) ? missed : []
    }
  }

  /** Takes the finished loads, and starts queued ones in their place. */
  collect(mode: 'wait' | 'poll' = 'poll'): void {
    for (let done = this.#loader.take(mode); done !== undefined; done = this.#loader.take('poll')) {
      const { key, waiting } = this.#inFlight.get(done.id) as Load
      this.#inFlight.delete(done.id)
      this.#loads.delete(key)
      this.#readMs += NEWEST_READ_WEIGHT * (done.ms - this.#readMs)
      for (const trials of waiting) if (trials.loads > 0 && --trials.loads === 0) trials.onLoaded?.()
    }
    while (this.#inFlight.size < LOADS_MAX) {
      const next = this.#queue.take()
      if (next === undefined) return
      const { load, trials } = next
      if (load.isStarted) continue
      if (trials.loads > 0) {
        load.isStarted = true
        this.#inFlight.set(++this.#lastId, load)
        this.#loader.start(this.#lastId, load.range)
      } else if (load.waiting.delete(trials) && load.waiting.size === 0) this.#loads.delete(load.key)
    }
  }

  #misses(trials: Trials, work: () => unknown): boolean {
    trials.misses = 0
    try {
      this.run(trials, work)
    } catch (error) {
      if (trials.misses === 0) throw error
    }
    return trials.misses > 0
  }

  #switchTo(trials: Trials | undefined): void {
    const nowMs = this.#loader.nowMs()
    if (this.trials !== undefined) this.trials.spentMs += nowMs - this.#runsSinceMs
    this.#runsSinceMs = nowMs
    this.trials = trials
  }

  #spentMs(trials: Trials): number {
    return trials.spentMs + (trials === this.trials ? this.#loader.nowMs() - this.#runsSinceMs : 0)
  }
}

/** Reorders items into runs of about `count` evenly spaced ones, because neighbours tend to be equally warm. */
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
