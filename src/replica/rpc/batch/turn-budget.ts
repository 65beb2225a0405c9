/**
 * Limits the time in which an RPC thread starts heavy batches in one turn of the event loop. Each is short or time-sliced,
 * but a hundred that arrive together would delay the light reads and the heartbeats behind them.
 *
 * A batch starts with the single permit of a semaphore. Once the turn's time is spent, that permit is withheld until the next
 * turn, so further batches wait in the semaphore's queue, where callers take turns.
 */
import type { Clock } from '#base/io/clock.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Requester } from '#replica/rpc/compute/sliced-calls.ts'

/** The time for heavy batches in one turn. The last one that starts may run beyond it. */
const TURN_MS = 4
/**
 * A batch that ends sooner is not counted. Such a call, like `balanceOf`, delays others no more than a light read and its
 * socket do, and a queue would add a fifth to its cost.
 */
const BRIEF_MS = 0.4
/**
 * While batches wait, they get this share of the time that other work has taken, up to `TURN_MS_MAX`. A flood of light reads
 * makes each turn long, and would otherwise starve them.
 */
const SHARE_OF_OTHER_WORK = 1 / 3
const TURN_MS_MAX = 16

export interface TurnBudgetDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  /** Runs a function after the event loop has polled for I/O. */
  readonly nextTurn: (run: () => void) => void
}

export class TurnBudget {
  readonly #deps: TurnBudgetDeps
  readonly #permit = new Semaphore(1)

  #leftMs = TURN_MS
  #isRefillScheduled = false
  /** When the turn's time ran out, or undefined if it has not. */
  #exhaustedAtMs: number | undefined

  constructor(deps: TurnBudgetDeps) {
    this.#deps = deps
  }

  /** Returns true if `run` would start a batch at once. */
  hasTime(): boolean {
    return this.#permit.isAvailable()
  }

  /**
   * Calls `start` at once if this turn has time left, and otherwise in a later one.
   *
   * @throws the signal's reason if the request is aborted while it waits
   */
  run<T>(request: Requester, start: () => T | Promise<T>): T | Promise<T> {
    if (this.#permit.tryAcquire()) return this.#runWithPermit(start)

    const { callerKey, signal } = request
    return this.#permit.acquire({ caller: callerKey, signal }).then((outcome) => {
      if (outcome !== 'acquired') throw signal.reason
      return this.#runWithPermit(start)
    })
  }

  #runWithPermit<T>(start: () => T): T {
    const { clock } = this.#deps
    const startMs = clock.nowMs()
    try {
      return start()
    } finally {
      const endMs = clock.nowMs()
      if (endMs - startMs >= BRIEF_MS) {
        this.#leftMs -= endMs - startMs
        this.#scheduleRefill()
      }

      if (this.#leftMs > 0) this.#permit.release()
      else this.#exhaustedAtMs = endMs
    }
  }

  #scheduleRefill(): void {
    if (this.#isRefillScheduled) return
    this.#isRefillScheduled = true
    this.#deps.nextTurn(this.#refill)
  }

  readonly #refill = (): void => {
    const exhaustedAtMs = this.#exhaustedAtMs
    this.#isRefillScheduled = false
    this.#exhaustedAtMs = undefined
    this.#leftMs = TURN_MS
    if (exhaustedAtMs === undefined) return

    const shareMs = SHARE_OF_OTHER_WORK * (this.#deps.clock.nowMs() - exhaustedAtMs)
    if (this.#permit.waiting > 0) this.#leftMs = Math.min(Math.max(TURN_MS, shareMs), TURN_MS_MAX)
    this.#permit.release()
  }
}
