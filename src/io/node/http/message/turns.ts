/**
 * Batches the requests of many connections: all are read, then all are handled, then all responses are
 * written. Handled one by one between two system calls, a small request was measured to cost up to twice as
 * much. A batch runs before the event loop blocks again, so it never waits for requests that have not
 * arrived.
 */
import { performance } from 'node:perf_hooks' // the global is a getter

export interface TurnTaker {
  /** Handles the requests that have been read, and buffers small responses. */
  take(): void
  send(): void
}

export interface TurnLimits {
  readonly batchConnectionsMax: number
  readonly batchDelayMaxMs: number
}

export class Turns {
  readonly #limits: TurnLimits
  readonly #nowMs: () => number
  #takers: TurnTaker[] = []
  #last: TurnTaker | undefined

  constructor(limits: TurnLimits, nowMs = (): number => performance.now()) {
    this.#limits = limits
    this.#nowMs = nowMs
  }

  /** Adds a connection that has just read data to the batch. */
  add(taker: TurnTaker): void {
    // A single client gains nothing by waiting.
    const isRepeated = taker === this.#last
    this.#last = taker
    const count = this.#takers.push(taker)
    if (isRepeated || count >= this.#limits.batchConnectionsMax) this.run()
    else if (count === 1) setImmediate(this.run)
  }

  /** Runs the current batch now. */
  readonly run = (): void => {
    const takers = this.#takers
    if (takers.length === 0) return
    this.#takers = []
    let sinceMs = this.#nowMs()
    for (let taken = 0, sent = 0; taken < takers.length; ) {
      takers[taken++]?.take()
      if (taken < takers.length && this.#nowMs() - sinceMs < this.#limits.batchDelayMaxMs) continue
      while (sent < taken) takers[sent++]?.send()
      sinceMs = this.#nowMs()
    }
  }
}
