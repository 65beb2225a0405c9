/**
 * Admission control: limits the requests in flight of all callers together, and the bytes of their large bodies.
 * A request over a limit waits in a fair queue until its deadline. It is rejected only if that queue is full.
 *
 * Light reads and transactions have spare slots. Calls that wait for an overloaded node can hold all the others.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { Clock } from '#base/io/clock.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import {
  LARGE_BODY_BYTES,
  SPARE_SHARE,
  type SpareKind,
  spareKindOf,
} from '#ethereum/rpc/server/request-slots.ts'

/**
 * A queued body that is not large takes one queue entry for each 16 KiB, so that the queue's length bounds
 * its memory.
 */
const QUEUE_ENTRY_BYTES = 16 * 1024

export interface AdmissionRequest {
  readonly bodyBytes: number
  readonly untilMs: number
  readonly caller: Caller
}

/** `late`: the deadline has passed or the caller has disconnected. `full`: the queue is full. */
export type AdmissionOutcome = 'admitted' | 'late' | 'full'

export class Admission {
  /** One slot for each request in flight. */
  readonly #slots: Semaphore
  /** Undefined if the limit is too low to have any. */
  readonly #spare: Readonly<Record<SpareKind, Semaphore>> | undefined
  /** The requests that hold a spare slot instead, with its pool. */
  readonly #onSpare = new Map<AdmissionRequest, Semaphore>()
  /** The capacity of the queue. Undefined if no request may wait. */
  readonly #queueEntries: Semaphore | undefined
  /**
   * The bytes of the large bodies in flight. The HTTP server applies the same limit before it reads a body,
   * but stops counting a body when its caller disconnects, although the gateway may still be working on it.
   */
  readonly #bodyBytes = new Semaphore(rpcLimits.largeBodiesBytesMax.value)
  readonly #clock: Clock

  constructor(limits: { readonly inFlightMax: number; readonly queuedMax: number }, clock: Clock) {
    this.#slots = new Semaphore(limits.inFlightMax, { fairShare: true })
    this.#queueEntries =
      limits.queuedMax === 0 ? undefined : new Semaphore(limits.queuedMax, { fairShare: true })
    this.#clock = clock

    const spareMax = Math.floor(limits.inFlightMax * SPARE_SHARE)
    const spare = () => new Semaphore(spareMax, { fairShare: true })
    this.#spare = spareMax === 0 ? undefined : { reads: spare(), transactions: spare() }
  }

  inFlight(): number {
    return this.#slots.held + this.#onSpare.size
  }

  queued(): number {
    return this.#slots.waiting + this.#bodyBytes.waiting
  }

  resize(inFlightMax: number): void {
    this.#slots.resize(inFlightMax)
  }

  /** Acquires a slot, waiting if necessary. An admitted request must be passed to `release` once. */
  acquire(
    request: AdmissionRequest,
    methods: readonly string[],
  ): AdmissionOutcome | Promise<AdmissionOutcome> {
    const { bodyBytes, caller } = request
    const isLarge = bodyBytes > LARGE_BODY_BYTES
    if (isLarge && !this.#bodyBytes.isAvailable(caller.callerKey, bodyBytes)) return this.#queue(request)
    if (!this.#slots.tryAcquire(caller.callerKey))
      return this.#trySpare(request, methods) ? 'admitted' : this.#queue(request)

    if (isLarge) this.#bodyBytes.forceAcquire(caller.callerKey, bodyBytes)
    return 'admitted'
  }

  release(request: AdmissionRequest): void {
    const { bodyBytes, caller } = request
    const spare = this.#onSpare.size === 0 ? undefined : this.#onSpare.get(request)
    if (spare !== undefined) {
      this.#onSpare.delete(request)
      return spare.release(caller.callerKey)
    }

    if (bodyBytes > LARGE_BODY_BYTES) this.#bodyBytes.release(caller.callerKey, bodyBytes)
    this.#slots.release(caller.callerKey)
  }

  #trySpare(request: AdmissionRequest, methods: readonly string[]): boolean {
    const kind = spareKindOf(methods, request.bodyBytes)
    const spare = kind && this.#spare?.[kind]
    if (!spare?.tryAcquire(request.caller.callerKey)) return false

    this.#onSpare.set(request, spare)
    return true
  }

  /** Waits in the queue, first until a large body fits within the limit on bytes, and then for a slot. */
  async #queue({
    bodyBytes,
    untilMs,
    caller: { callerKey, signal },
  }: AdmissionRequest): Promise<AdmissionOutcome> {
    const isLarge = bodyBytes > LARGE_BODY_BYTES
    const entries = isLarge ? 1 : Math.ceil(bodyBytes / QUEUE_ENTRY_BYTES)
    if (this.#queueEntries?.tryAcquire(callerKey, entries) !== true) return 'full'

    const claim = { caller: callerKey, signal, deadline: { clock: this.#clock, untilMs } }
    try {
      if (isLarge && (await this.#bodyBytes.acquire({ ...claim, weight: bodyBytes })) !== 'acquired')
        return 'late'
      if ((await this.#slots.acquire(claim)) === 'acquired') return 'admitted'

      if (isLarge) this.#bodyBytes.release(callerKey, bodyBytes)
      return 'late'
    } finally {
      this.#queueEntries.release(callerKey, entries)
    }
  }
}
