/** The shares of an RPC thread's limits that one batch holds. */
import type { Semaphore } from '#base/lib/semaphore.ts'
import type { ExecutionDeps, RequestContext } from './batch.ts'

export class BatchPermits {
  /** True if the batch may run for more than one time slice. */
  hasLong = false
  /** True if a batch of several calls may use the compute threads. */
  hasHeavy = false
  readonly #request: RequestContext
  readonly #deps: ExecutionDeps
  /** True while it counts among the batches that have outlasted a time slice. */
  #isCountedAsLong = false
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

  /** Waits for the permit for long batches. Returns false at the request's deadline. */
  async acquireLong(heldLength: number): Promise<boolean> {
    return (this.hasLong = await this.#wait(this.#deps.longPermits, heldLength))
  }

  /** Like `acquireLong`, for the compute threads. */
  async acquireHeavy(heldLength: number): Promise<boolean> {
    return (this.hasHeavy = await this.#wait(this.#deps.heavyPermits, heldLength))
  }

  tryAcquireHeavy(): boolean {
    return (this.hasHeavy ||= this.#deps.heavyPermits.tryAcquire(this.#request.callerKey))
  }

  /** Charges the partial result of a scan that continues on a compute thread. */
  holdPausedScan(bytes: number): void {
    this.#deps.pausedScans.forceAcquire(this.#request.callerKey, bytes)
    this.#pausedBytes += bytes
  }

  /** Passes the permit for long batches on to the sender of the response, if that takes it. */
  transferLong(): void {
    const { holdPermit } = this.#request
    if (!this.hasLong || holdPermit === undefined) return

    this.hasLong = false
    holdPermit.call(this.#request, () => this.#deps.longPermits.release())
  }

  /** Releases what the batch needs only while it reads on this thread. */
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

  /** The wait does not use up the batch's own time limit. @throws the signal's reason */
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
