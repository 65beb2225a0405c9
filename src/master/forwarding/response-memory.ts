/**
 * A master's budget in bytes for forwarded responses, from their first byte until a link has sent them.
 *
 * While it is over the budget, the master stops reading all long responses except the oldest, which
 * guarantees progress. The paused responses stay in the node's socket. The master thus holds at most the
 * budget and one more response.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Throttle } from '#base/io/net/http.ts'
import { OUTBOX_BYTES_MAX } from '#cluster/link/caller.ts'
import { PIECE_BYTES_MAX } from '#cluster/link/codec/response.ts'

/**
 * The length from which a response counts as long. A shorter one is always read, so that cheap calls never
 * wait. The limit on concurrent forwarded calls bounds their total size.
 */
const LONG_BYTES = 512 * 1024

/** The memory of one call's response. */
export interface Reservation {
  /** Counts the bytes that arrive from the node. */
  readonly throttle: Throttle
  /** Waits until a link has capacity for a response of this length. Responses from the cache wait too. */
  beforeSending(bytes: number, signal: AbortSignal): Promise<void>
  /**
   * Releases the memory. Call it once after `beforeSending`, when the response has been sent. It may also be
   * called earlier, when the bytes that have arrived are in a spool, so that they no longer count against the
   * budget.
   */
  readonly release: () => void
}

export class ResponseMemory {
  readonly #bytesMax: number
  /** The bytes of each long response, oldest first. */
  readonly #long = new Map<Reservation, number>()
  /**
   * Limits the bytes of the *large* responses that are being sent, those that exceed one message of a link
   * (`PIECE_BYTES_MAX`). A link queues at most `OUTBOX_BYTES_MAX` of responses, and rejects further large
   * ones. Large responses may take three quarters of that, so that the rest is left for short ones.
   */
  readonly #sending = new Semaphore((3 / 4) * OUTBOX_BYTES_MAX)
  /** The total of `#long`. */
  #bytes = 0
  /** Resolves when the next long response is released. */
  #released = Promise.withResolvers<void>()

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Begins to account for the response of one call. */
  reserve(): Reservation {
    let received = 0
    let sending = 0

    const own: Reservation = {
      throttle: (bytes) => {
        received += bytes
        if (received < LONG_BYTES) return undefined

        this.#bytes += received - (this.#long.get(own) ?? 0)
        this.#long.set(own, received)
        return this.#mustWait(own) ? this.#waitForCapacity(own) : undefined
      },
      beforeSending: async (weight, signal) => {
        if (weight > PIECE_BYTES_MAX && (await this.#sending.acquire({ weight, signal })) === 'acquired')
          sending = weight
      },
      release: () => {
        this.#sending.release(undefined, sending)
        this.#bytes -= this.#long.get(own) ?? 0
        if (!this.#long.delete(own)) return

        this.#released.resolve()
        this.#released = Promise.withResolvers()
      },
    }
    return own
  }

  #mustWait(reservation: Reservation): boolean {
    const [oldest] = this.#long.keys()
    return this.#bytes > this.#bytesMax && this.#long.has(reservation) && oldest !== reservation
  }

  async #waitForCapacity(reservation: Reservation): Promise<void> {
    while (this.#mustWait(reservation)) await this.#released.promise
  }
}
