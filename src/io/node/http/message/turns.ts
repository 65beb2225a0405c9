/**
 * Takes the requests of many connections together: all are read, then all are answered, then all answers are written.
 * Taken one by one, between two calls of the kernel each, a small request was measured to cost
 * up to twice as much. A turn ends before the event loop waits again, so nothing waits for a request that is not there.
 */
import { performance } from 'node:perf_hooks' // the global is a getter

export interface TurnTaker {
  /** Answers what has been read, and keeps small answers back. */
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

  /** For a connection that has just read. */
  add(taker: TurnTaker): void {
    // A single client gains nothing by waiting.
    const isRepeated = taker === this.#last
    this.#last = taker
    const count = this.#takers.push(taker)
    if (isRepeated || count >= this.#limits.batchConnectionsMax) this.run()
    else if (count === 1) setImmediate(this.run)
  }

  /** Ends the turn now. */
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
