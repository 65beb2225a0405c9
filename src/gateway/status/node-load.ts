/**
 * Estimates what a gateway's recent calls would cost a node. That decides whether the gateway may take its
 * head from a node while the feed does not move, because that node then serves the calls.
 */
import type { Method } from '#ethereum/rpc/methods/method-table.ts'

/**
 * The estimated time that a forwarded call is in flight at a master, including the checks that pin it to a
 * block. A `light` call reads at most one block or account, a `scan` grows with its parameters, and a
 * `compute` call runs on a replica's compute thread.
 */
const NODE_MS = { light: 5, scan: 20, compute: 20 } satisfies Record<Method['costClass'], number>
/** The time constant of the moving average. */
const WINDOW_MS = 10_000

export class NodeLoad {
  /** The estimated node time of the calls since the last sample. */
  #workMs = 0
  #average = 0
  #sampledMs: number | undefined

  /**
   * Adds one call. Unless it is a simple lookup, a node is assumed to take at least as long as the replica
   * did.
   *
   * @param replicaMs how long a replica took, or 0
   */
  add(costClass: Method['costClass'], replicaMs: number): void {
    this.#workMs += Math.max(NODE_MS[costClass], costClass === 'light' ? 0 : replicaMs)
  }

  /** Returns the estimated node time of the calls since the last call. A worker sends it to the main thread. */
  takeWork(): number {
    const workMs = this.#workMs
    this.#workMs = 0
    return workMs
  }

  /** Adds the result of a worker's `takeWork`. */
  addWork(workMs: number): void {
    this.#workMs += workMs
  }

  /** Returns the mean number of calls that would be in flight (Little's law). Call it at least once a second. */
  sample(nowMs: number): number {
    const elapsedMs = nowMs - (this.#sampledMs ?? nowMs)
    this.#average = this.#average * Math.exp(-elapsedMs / WINDOW_MS) + this.takeWork() / WINDOW_MS
    this.#sampledMs = nowMs
    return this.#average
  }
}
