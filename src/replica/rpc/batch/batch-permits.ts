/**
 * Tracks what one JSON-RPC batch has acquired from its RPC thread's limits, so that all of it is released:
 * - the permit for *long* batches, which run for more than one time slice;
 * - the permit for *heavy* batches, which have several calls and use the compute threads;
 * - memory for the partial results of *scans*, which are searches over many blocks such as `eth_getLogs`.
 */
import type { Semaphore } from '#base/lib/semaphore.ts'
import type { ExecutionDeps, RequestContext } from './batch.ts'

export class BatchPermits {
  /** True if the batch may run for more than one time slice. */
  hasLong = false
  /** True if a batch of several calls may use the compute threads. */
  hasHeavy = false

  readonly #request: RequestContext
  readonly #deps: ExecutionDeps
  /** True while this batch is included in `ExecutionDeps.long.count`. */
  #isCountedAsLong = false
  /** The bytes that this batch has acquired from `ExecutionDeps.pausedScans`. */
  #pausedBytes = 0

  constructor(request: RequestContext, deps: ExecutionDeps) {
    this.#request = request
    this.#deps = deps
  }

  /** Counts the batch as one that has outlasted a time slice. */
  countAsLong(): void {
    if (!this.#isCountedAsLong) this.#deps.long.count++
    this.#isCountedAsLong = true
  }

  /**
   * Waits for the permit for long batches. Returns false at the request's deadline.
   *
   * @param heldLength the length of the responses that the batch holds while it waits
   */
  async acquireLong(heldLength: number): Promise<boolean> {
    this.hasLong = await this.#wait(this.#deps.longPermits, heldLength)
    return this.hasLong
  }

  /** Like `acquireLong`, for the permit to use the compute threads. */
  async acquireHeavy(heldLength: number): Promise<boolean> {
    this.hasHeavy = await this.#wait(this.#deps.heavyPermits, heldLength)
    return this.hasHeavy
  }

  /** Takes the permit to use the compute threads if one is free. Returns whether the batch now has it. */
  tryAcquireHeavy(): boolean {
    this.hasHeavy ||= this.#deps.heavyPermits.tryAcquire(this.#request.callerKey)
    return this.hasHeavy
  }

  /**
   * Reserves memory for the partial result of a scan that has paused here, and continues on a compute thread.
   */
  holdPausedScan(bytes: number): void {
    this.#deps.pausedScans.forceAcquire(this.#request.callerKey, bytes)
    this.#pausedBytes += bytes
  }

  /**
   * Passes the permit for long batches on to the sender of the response, if the request has a `holdPermit`
   * callback. The sender releases it once the response is sent, so that unread responses cannot pile up.
   */
  transferLong(): void {
    const { holdPermit } = this.#request
    if (!this.hasLong || holdPermit === undefined) return

    this.hasLong = false
    holdPermit.call(this.#request, () => this.#deps.longPermits.release())
  }

  /** Releases the permit for long batches, and stops counting this batch as long. */
  releaseLong(): void {
    if (this.hasLong) this.#deps.longPermits.release()
    if (this.#isCountedAsLong) this.#deps.long.count--
    this.hasLong = false
    this.#isCountedAsLong = false
  }

  release(): void {
    const { callerKey } = this.#request
    this.releaseLong()

    if (this.hasHeavy) this.#deps.heavyPermits.release(callerKey)
    this.hasHeavy = false

    if (this.#pausedBytes > 0) this.#deps.pausedScans.release(callerKey, this.#pausedBytes)
    this.#pausedBytes = 0
  }

  /**
   * Waits for a permit, and counts `heldLength` among the results of waiting batches meanwhile. Returns false at the
   * request's deadline, which is the only time limit that applies to the wait.
   *
   * @throws the signal's reason
   */
  async #wait(permits: Semaphore, heldLength: number): Promise<boolean> {
    const { clock, long } = this.#deps
    const { callerKey, signal, untilMs } = this.#request
    const deadline = untilMs === undefined ? undefined : { clock, untilMs }

    long.waitingLength += heldLength
    const outcome = await permits.acquire({ caller: callerKey, signal, deadline })
    long.waitingLength -= heldLength

    if (outcome === 'aborted') signal.throwIfAborted()
    return outcome === 'acquired'
  }
}
