/**
 * Batches the requests of many connections: all are read, then all are handled, then all responses are
 * written. Handled one by one between two system calls, a small request was measured to cost up to twice as
 * much. A batch runs before the event loop blocks again, so it never waits for requests that have not
 * arrived.
 */
import { performance } from 'node:perf_hooks' // the global is a getter

export interface BatchedConnection {
  /** Handles the requests that have been read, and buffers small responses. */
  take(): void
  send(): void
}

export interface BatchLimits {
  readonly batchConnectionsMax: number
  readonly batchDelayMaxMs: number
}

export class RequestBatcher {
  readonly #limits: BatchLimits
  readonly #nowMs: () => number
  #connections: BatchedConnection[] = []
  #last: BatchedConnection | undefined

  constructor(limits: BatchLimits, nowMs = (): number => performance.now()) {
    this.#limits = limits
    this.#nowMs = nowMs
  }

  /** Adds a connection that has just read data to the batch. */
  add(connection: BatchedConnection): void {
    // A single client gains nothing by waiting.
    const isRepeated = connection === this.#last
    this.#last = connection
    const count = this.#connections.push(connection)
    if (isRepeated || count >= this.#limits.batchConnectionsMax) this.run()
    else if (count === 1) setImmediate(this.run)
  }

  /** Runs the current batch now. */
  readonly run = (): void => {
    const connections = this.#connections
    if (connections.length === 0) return
    this.#connections = []
    let sinceMs = this.#nowMs()
    for (let taken = 0, sent = 0; taken < connections.length; ) {
      connections[taken++]?.take()
      if (taken < connections.length && this.#nowMs() - sinceMs < this.#limits.batchDelayMaxMs) continue
      while (sent < taken) connections[sent++]?.send()
      sinceMs = this.#nowMs()
    }
  }
}
