/**
 * The last step of a gateway's graceful shutdown, which sends a response to every request that is still
 * waiting.
 *
 * First, calls that wait for a receipt return their transaction's hash. A moment later the remaining requests
 * fail. A call that may have had an effect gets geth's timeout error, because "try again" would imply that it
 * had none.
 */
import type { Clock } from '#base/io/clock.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { DispatchResult } from './dispatcher.ts'
import { failure, isSettled, readCalls } from '#gateway/calls/calls.ts'

/** Time for a batch to finish after its wait for a receipt has ended. */
const FINISH_MS = 250
const TIMED_OUT = { code: CODE.timeout, message: 'request timed out' }

export class Shutdown {
  readonly #clock: Clock
  readonly #stopping = new AbortController()
  /** For each request in progress, the function that rejects its calls. */
  readonly #waiting = new Set<() => void>()
  #isOver = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Aborted when calls must stop waiting for blocks. */
  get signal(): AbortSignal {
    return this.#stopping.signal
  }

  /**
   * Runs a request, and resolves to its result. If the shutdown ends it first, it resolves to a rejection of
   * the calls in `body` instead, which `finish` renders.
   */
  track<T>(
    run: () => T | Promise<T>,
    body: Uint8Array,
    finish: (rejection: DispatchResult | string) => T,
  ): T | Promise<T> {
    // Do not start a request after the shutdown. It may have been waiting for its turn in the HTTP server or
    // in a WebSocket's queue.
    if (this.#isOver) return finish(rejectionOf(body, 'unstarted'))

    const work = run()
    if (!(work instanceof Promise)) return work

    return new Promise((resolve, reject) => {
      const answer = (): void => resolve(finish(rejectionOf(body, 'started')))
      this.#waiting.add(answer)
      work.then(
        (result) => {
          this.#waiting.delete(answer)
          resolve(result)
        },
        (error: unknown) => {
          this.#waiting.delete(answer)
          reject(error)
        },
      )
    })
  }

  /** Responds to all waiting requests. Call it once the listeners accept no more. */
  async answerAll(): Promise<void> {
    this.#stopping.abort()
    if (this.#waiting.size > 0) await this.#clock.sleep(FINISH_MS)

    this.#isOver = true
    for (const answer of this.#waiting) answer()
    this.#waiting.clear()
  }
}

/**
 * Builds the response that rejects the calls of a body. The caller is told to retry only a call that is
 * idempotent (`repeatable`) or has not started.
 */
function rejectionOf(body: Uint8Array, state: 'started' | 'unstarted'): DispatchResult | string {
  const calls = readCalls(body)
  if (typeof calls === 'string') return calls

  const error = retryError('shutting_down')
  const responses = calls.items
    .map((item) => {
      // Keep the response of an item that already has one, such as the error for an invalid call.
      if (isSettled(item)) return item
      const mayRetry = item.repeatable || state === 'unstarted'
      return failure(item, mayRetry ? error : TIMED_OUT)
    })
    .filter(({ json }) => json !== undefined)

  return {
    batch: calls.batch,
    jsons: responses.map(({ json }) => json as string),
    retryLater: responses.length > 0 && responses.every(({ retryLater }) => retryLater),
    forwarded: false,
  }
}
