/**
 * Limits the requests that a server has in flight. Each request holds one of its caller's *slots*, and a
 * large body also holds its size in bytes. A request that exceeds a limit waits until its deadline. Each
 * caller has a few *spare* slots for *light reads*, which are cheap calls without side effects, and as many
 * for transactions, so that neither waits behind its slow calls.
 *
 * Every request acquires in the same order, so waits cannot deadlock: first a slot, then bytes within its
 * caller's limit, then bytes within the limit for all callers. Last, it waits for any memory pressure to end.
 */
import type { Clock } from '#base/io/clock.ts'
import { MEMORY_POLL_INTERVAL_MS } from '#base/io/memory-guard.ts'
import { type CallerKey, toCallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { readBody } from './envelope.ts'
import { rpcLimits } from './limits.ts'
import { isSubmission, methodOf } from '#ethereum/rpc/methods/method-table.ts'

/** Size above which a body counts towards the limits for large bodies. */
export const LARGE_BODY_BYTES = 64 * 1024
/** The spare slots of each kind, as a share of the ordinary ones. */
export const SPARE_SHARE = 1 / 8
/** The longest body of light reads that may use a spare slot. */
const LIGHT_BODY_BYTES = 4 * 1024
/**
 * The total size of the large bodies that are read after their timeout, only to find the ids of their calls.
 */
const LATE_BYTES_MAX = 16 * 1024 * 1024
/** The longest time for which such a body waits to be read. */
const LATE_WAIT_MS = 5_000

export type WaitReason = 'memory' | 'caller_limit' | 'body_limit'

/** The kinds of requests that have spare slots. */
export type SpareKind = 'reads' | 'transactions'

export interface SlotDeps {
  readonly clock: Clock
  /** Returns true under memory pressure. */
  readonly isLowOnMemory: (wantedBytes?: number) => boolean
  /** Called each time that a request starts to wait. */
  readonly onWait: (reason: WaitReason) => void
}

export interface SlotOptions {
  readonly callerRequestsMax: number
  readonly requestTimeMaxMs: number
}

export interface SlotUse {
  readonly held: number
  /** The requests that hold a slot or wait for one. */
  readonly wanted: number
}

interface Usage {
  readonly requests: Semaphore
  bodyBytes?: Semaphore
  spare?: Partial<Record<SpareKind, Semaphore>>
  /** The number of the caller's requests, whether they hold a slot or not. */
  count: number
}

interface SharedState extends SlotDeps, SlotOptions {
  readonly bodyBytes: Semaphore
  readonly lateBytes: Semaphore
  /** Held by the one request that polls the memory guard for all. */
  readonly memoryPoll: Semaphore
}

export class RequestSlots {
  readonly #shared: SharedState
  readonly #callers = new Map<string, Usage>()
  /** The caller that finished last. It stays in the map because it often sends the next request. */
  #idle = ''

  constructor({ callerRequestsMax, requestTimeMaxMs }: SlotOptions, deps: SlotDeps) {
    this.#shared = {
      ...deps,
      callerRequestsMax,
      requestTimeMaxMs,
      bodyBytes: new Semaphore(rpcLimits.largeBodiesBytesMax.value),
      lateBytes: new Semaphore(LATE_BYTES_MAX, { fairShare: true }),
      memoryPoll: new Semaphore(1),
    }
  }

  /** Fast path for a small body: takes a slot if that needs no wait. `leave` returns it. */
  tryEnter(name: string): boolean {
    if (this.#shared.isLowOnMemory()) return false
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

  /**
   * Takes a spare slot if one is free and the body is of its kind. Returns the function that frees it.
   *
   * @param methods the result of {@link methodsIn}, if it is known
   */
  tryEnterSpare(name: string, body: Uint8Array, methods?: readonly string[]): (() => void) | undefined {
    const { callerRequestsMax, isLowOnMemory } = this.#shared
    const spareMax = Math.floor(callerRequestsMax * SPARE_SHARE)
    const usage = this.#callers.get(name)
    if (usage === undefined || spareMax === 0 || isLowOnMemory()) return undefined

    const kind = spareKindOf(methods ?? methodsIn(body), body.length)
    if (kind === undefined) return undefined

    usage.spare ??= {}
    const spare = (usage.spare[kind] ??= new Semaphore(spareMax))
    if (!spare.tryAcquire()) return undefined

    usage.count++
    return () => {
      spare.release()
      this.#forget(name, usage)
    }
  }

  /**
   * Creates the reservation for a request that may have to wait, because `tryEnter` has failed or its body is
   * large.
   */
  reserve(name: string): Reservation {
    const usage = this.#usageOf(name)
    usage.count++
    return new Reservation({ caller: toCallerKey(name), usage }, this.#shared, () =>
      this.#forget(name, usage),
    )
  }

  /**
   * Sets the number of slots of each caller that has requests, and returns how many they use.
   *
   * @param capacities for the callers that do not get `callerRequestsMax`
   */
  resize(capacities: Pick<ReadonlyMap<string, number>, 'get'>): Map<string, SlotUse> {
    const uses = new Map<string, SlotUse>()
    for (const [name, { requests }] of this.#callers) {
      requests.resize(capacities.get(name) ?? this.#shared.callerRequestsMax)
      if (requests.held > 0) uses.set(name, { held: requests.held, wanted: requests.held + requests.waiting })
    }
    return uses
  }

  #usageOf(name: string): Usage {
    let usage = this.#callers.get(name)
    if (usage !== undefined) return usage
    usage = { requests: new Semaphore(this.#shared.callerRequestsMax), count: 0 }
    this.#callers.set(name, usage)
    return usage
  }

  /** Counts a request as finished. Of the callers without requests, only the one that finished last is kept. */
  #forget(name: string, usage: Usage): void {
    if (--usage.count > 0 || name === this.#idle) return
    if (this.#callers.get(this.#idle)?.count === 0) this.#callers.delete(this.#idle)
    this.#idle = name
  }
}

/**
 * Returns the kind of spare slot that a body with these methods may use: if it is short and has only light reads, or if
 * it is not large and only submits transactions.
 */
export function spareKindOf(methods: readonly string[], bodyBytes: number): SpareKind | undefined {
  if (methods.length === 0 || bodyBytes > LARGE_BODY_BYTES) return undefined
  if (methods.every(isSubmission)) return 'transactions'

  const isLightRead = (name: string): boolean => {
    const method = methodOf(name)
    return method?.costClass === 'light' && method.repeatable
  }
  return bodyBytes <= LIGHT_BODY_BYTES && methods.every(isLightRead) ? 'reads' : undefined
}

/** Lists the methods of a body that is not large, with an empty name for each invalid call. */
export function methodsIn(body: Uint8Array): string[] {
  const read = body.length <= LARGE_BODY_BYTES ? readBody(body) : undefined
  if (read?.kind !== 'calls') return []
  return read.items.map((item) => (item.kind === 'call' ? item.call.method : ''))
}

/** The permits of one request that may have to wait. Each method resolves to false if the wait ends without them. */
export class Reservation {
  /** The bytes that are reserved for the body, or 0 if it is not large. */
  bodyBytes = 0
  hasTimedOut = false
  /** True while the request waits for a slot of its caller. */
  isQueued = false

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

  /** Acquires a slot, and the bytes of a large body. Then waits for any memory pressure to end. */
  async enter(bodyBytes: number): Promise<boolean> {
    this.isQueued = !this.#usage.requests.isAvailable()
    const hasSlot = await this.#acquire(this.#usage.requests, 1, 'caller_limit')
    this.isQueued = false

    return (
      hasSlot &&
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

  /**
   * After a timeout, waits briefly for the capacity to read a large body, whose calls will only be rejected.
   */
  async acquireLateBytes(bytes: number): Promise<boolean> {
    const { clock, lateBytes } = this.#shared
    const caller = this.#caller
    const { signal } = this.#ended
    this.bodyBytes = bytes
    const deadline = { clock, untilMs: clock.nowMs() + LATE_WAIT_MS }
    const outcome = await lateBytes.acquire({ caller, weight: bytes, signal, deadline })
    return outcome === 'acquired' && this.#keep(lateBytes, bytes)
  }

  /** Ends a wait, and releases all permits. It may be called more than once. */
  end(): void {
    this.isQueued = false
    this.#ended.abort('the request has ended')

    while (this.#releases.length > 0) this.#releases.pop()?.()
  }

  async #acquire(semaphore: Semaphore, weight: number, reason: WaitReason): Promise<boolean> {
    if (!semaphore.isAvailable(this.#caller, weight)) this.#shared.onWait(reason)
    return (await this.#wait(semaphore, weight)) && this.#keep(semaphore, weight)
  }

  /** Holds acquired permits until `end`. If the request has already ended, releases them and returns false. */
  #keep(semaphore: Semaphore, weight: number): boolean {
    this.#releases.push(() => semaphore.release(this.#caller, weight))
    if (this.#ended.signal.aborted) this.end()
    return !this.#ended.signal.aborted
  }

  async #waitForMemory(): Promise<boolean> {
    const { isLowOnMemory, onWait, clock, memoryPoll, requestTimeMaxMs } = this.#shared
    if (!isLowOnMemory()) return true

    onWait('memory')
    if (!(await this.#wait(memoryPoll, 1))) return false

    while (isLowOnMemory() && !this.#ended.signal.aborted && !this.hasTimedOut) {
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
