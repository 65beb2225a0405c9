/**
 * The requests that a gate has let in: a slot for each, by caller, and the bytes of large bodies. A request that
 * finds no room waits for it until its deadline.
 *
 * Every request acquires in the same order (slot, the caller's bytes, all bytes, memory), so waits cannot deadlock.
 */
import type { Clock } from '#io/clock.ts'
import { MEMORY_POLL_INTERVAL_MS } from '#io/memory-guard.ts'
import { type CallerKey, toCallerKey } from '#lib/fairness/caller-key.ts'
import { Semaphore } from '#lib/semaphore.ts'
import { rpcLimits } from './limits.ts'

/** Size above which a body counts towards the limits for large bodies. */
export const LARGE_BODY_BYTES = 64 * 1024

export type WaitReason = 'memory' | 'caller_limit' | 'body_limit'

export interface SlotDeps {
  readonly clock: Clock
  /** Returns true under memory pressure. */
  readonly isShort: () => boolean
  /** Called each time that a request starts to wait. */
  readonly onWait: (reason: WaitReason) => void
}

export interface SlotOptions {
  readonly callerRequestsMax: number
  readonly requestTimeMaxMs: number
}

interface Usage {
  readonly requests: Semaphore
  bodyBytes?: Semaphore
  /** The caller's requests, whether they hold a slot or not. */
  count: number
}

interface SharedState extends SlotDeps, SlotOptions {
  readonly bodyBytes: Semaphore
  /** Held by the one request that polls the memory guard for all. */
  readonly memoryPoll: Semaphore
}

export class RequestSlots {
  readonly #shared: SharedState
  readonly #callers = new Map<string, Usage>()
  /** The caller that finished last. It stays in the map because it often sends the next request. */
  #idle = ''

  constructor({ callerRequestsMax, requestTimeMaxMs }: SlotOptions, deps: SlotDeps) {
    const bodyBytes = new Semaphore(rpcLimits.largeBodiesBytesMax.value)
    this.#shared = { ...deps, callerRequestsMax, requestTimeMaxMs, bodyBytes, memoryPoll: new Semaphore(1) }
  }

  /** Fast path for a small body: takes a slot if that needs no wait. `leave` returns it. */
  tryEnter(name: string): boolean {
    if (this.#shared.isShort()) return false
    const usage = this.#usageOf(name)
    if (!usage.requests.tryAcquire()) return false
    usage.count++
    return true
  }

  leave(name: string): void {
    const usage = this.#usageOf(name)
    usage.requests.release()
    this.#forget(name, usage)
  }

  /** Starts the slow path for one request. */
  reserve(name: string): Reservation {
    const usage = this.#usageOf(name)
    usage.count++
    return new Reservation({ caller: toCallerKey(name), usage }, this.#shared, () =>
      this.#forget(name, usage),
    )
  }

  #usageOf(name: string): Usage {
    let usage = this.#callers.get(name)
    if (usage !== undefined) return usage
    usage = { requests: new Semaphore(this.#shared.callerRequestsMax), count: 0 }
    this.#callers.set(name, usage)
    return usage
  }

  #forget(name: string, usage: Usage): void {
    if (--usage.count > 0 || name === this.#idle) return
    if (this.#callers.get(this.#idle)?.count === 0) this.#callers.delete(this.#idle)
    this.#idle = name
  }
}

/** The permits of one request that may have to wait. Each method resolves to false if the wait ends without them. */
export class Reservation {
  /** The bytes that the body counts for. */
  bodyBytes = 0
  hasTimedOut = false
  readonly #caller: CallerKey
  readonly #usage: Usage
  readonly #shared: SharedState
  readonly #startMs: number
  readonly #ended = new AbortController()
  readonly #releases: (() => void)[]

  constructor(of: { caller: CallerKey; usage: Usage }, shared: SharedState, onEnd: () => void) {
    this.#caller = of.caller
    this.#usage = of.usage
    this.#shared = shared
    this.#startMs = shared.clock.nowMs()
    this.#releases = [onEnd]
  }

  /** The part of the request timeout that is used up. */
  get waitedMs(): number {
    return this.hasTimedOut ? this.#shared.requestTimeMaxMs : this.#shared.clock.nowMs() - this.#startMs
  }

  async enter(bodyBytes: number): Promise<boolean> {
    return (
      (await this.#acquire(this.#usage.requests, 1, 'caller_limit')) &&
      (bodyBytes <= LARGE_BODY_BYTES || (await this.acquireBytes(bodyBytes))) &&
      this.#waitForMemory()
    )
  }

  async acquireBytes(bytes: number): Promise<boolean> {
    this.bodyBytes = bytes
    const own = (this.#usage.bodyBytes ??= new Semaphore(rpcLimits.callerLargeBodiesBytesMax.value))
    return (
      (await this.#acquire(own, bytes, 'body_limit')) &&
      this.#acquire(this.#shared.bodyBytes, bytes, 'body_limit')
    )
  }

  /** Ends a wait, and releases all permits. It may be called more than once. */
  end(): void {
    this.#ended.abort('the request has ended')
    while (this.#releases.length > 0) this.#releases.pop()?.()
  }

  async #acquire(semaphore: Semaphore, weight: number, reason: WaitReason): Promise<boolean> {
    const caller = this.#caller
    if (!semaphore.isAvailable(caller, weight)) this.#shared.onWait(reason)
    if (!(await this.#wait(semaphore, weight))) return false
    this.#releases.push(() => semaphore.release(caller, weight))
    if (this.#ended.signal.aborted) this.end()
    return !this.#ended.signal.aborted
  }

  async #waitForMemory(): Promise<boolean> {
    const { isShort, onWait, clock, memoryPoll, requestTimeMaxMs } = this.#shared
    if (!isShort()) return true
    onWait('memory')
    if (!(await this.#wait(memoryPoll, 1))) return false
    while (isShort() && !this.#ended.signal.aborted && !this.hasTimedOut) {
      await clock.sleep(MEMORY_POLL_INTERVAL_MS)
      this.hasTimedOut = this.waitedMs >= requestTimeMaxMs
    }
    memoryPoll.release(this.#caller)
    return !this.#ended.signal.aborted && !this.hasTimedOut
  }

  async #wait(semaphore: Semaphore, weight: number): Promise<boolean> {
    const { clock, requestTimeMaxMs } = this.#shared
    const deadline = { clock, untilMs: this.#startMs + requestTimeMaxMs }
    const outcome = await semaphore.acquire({
      caller: this.#caller,
      weight,
      signal: this.#ended.signal,
      deadline,
    })
    this.hasTimedOut = outcome === 'timeout'
    return outcome === 'acquired'
  }
}
