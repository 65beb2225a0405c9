/**
 * Admission control: limits the requests in flight of all callers together, and the bytes of their large bodies.
 * A request over a limit waits in a fair queue until its deadline. It is rejected only if that queue is full.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { Clock } from '#base/io/clock.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { LARGE_BODY_BYTES } from '#ethereum/rpc/server/request-slots.ts'

/** A queued body takes one place for each such part, so that the length of the queue bounds its memory. */
const PLACE_BYTES = 16 * 1024

export interface AdmissionRequest {
  readonly bodyBytes: number
  readonly untilMs: number
  readonly caller: Caller
}

/** `late`: the deadline has passed or the caller has disconnected. `full`: the queue has no place for it. */
export type AdmissionOutcome = 'admitted' | 'late' | 'full'

export class Admission {
  readonly #slots: Semaphore
  readonly #places: Semaphore | undefined
  /** The gate has the same limit, but stops counting a body when its caller disconnects. */
  readonly #bodyBytes = new Semaphore(rpcLimits.largeBodiesBytesMax.value)
  readonly #clock: Clock

  constructor(limits: { readonly inFlightMax: number; readonly queuedMax: number }, clock: Clock) {
    this.#slots = new Semaphore(limits.inFlightMax, { fairShare: true })
    this.#places = limits.queuedMax === 0 ? undefined : new Semaphore(limits.queuedMax, { fairShare: true })
    this.#clock = clock
  }

  inFlight(): number {
    return this.#slots.held
  }

  queued(): number {
    return this.#slots.waiting + this.#bodyBytes.waiting
  }

  resize(inFlightMax: number): void {
    this.#slots.resize(inFlightMax)
  }

  /** Acquires a slot, waiting if necessary. An admitted request must be passed to `release` once. */
  acquire(request: AdmissionRequest): AdmissionOutcome | Promise<AdmissionOutcome> {
    const { bodyBytes, caller } = request
    const isLarge = bodyBytes > LARGE_BODY_BYTES
    if (isLarge && !this.#bodyBytes.isAvailable(caller.callerKey, bodyBytes)) return this.#queue(request)
    if (!this.#slots.tryAcquire(caller.callerKey)) return this.#queue(request)
    if (isLarge) this.#bodyBytes.forceAcquire(caller.callerKey, bodyBytes)
    return 'admitted'
  }

  release({ bodyBytes, caller }: AdmissionRequest): void {
    if (bodyBytes > LARGE_BODY_BYTES) this.#bodyBytes.release(caller.callerKey, bodyBytes)
    this.#slots.release(caller.callerKey)
  }

  async #queue({
    bodyBytes,
    untilMs,
    caller: { callerKey, signal },
  }: AdmissionRequest): Promise<AdmissionOutcome> {
    const isLarge = bodyBytes > LARGE_BODY_BYTES
    const places = isLarge ? 1 : Math.ceil(bodyBytes / PLACE_BYTES)
    if (this.#places?.tryAcquire(callerKey, places) !== true) return 'full'
    const claim = { caller: callerKey, signal, deadline: { clock: this.#clock, untilMs } }
    try {
      if (isLarge && (await this.#bodyBytes.acquire({ ...claim, weight: bodyBytes })) !== 'acquired')
        return 'late'
      if ((await this.#slots.acquire(claim)) === 'acquired') return 'admitted'
      if (isLarge) this.#bodyBytes.release(callerKey, bodyBytes)
      return 'late'
    } finally {
      this.#places.release(callerKey, places)
    }
  }
}
