/** Collects the responses of one batch, within the limit on what a batch may buffer. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { CODE, errorText, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { ResponseItem, RpcResponse } from '#ethereum/rpc/server/response.ts'
import { BATCH_RESPONSE_BYTES_MAX } from '#ethereum/rpc/server/settings.ts'
import { failure } from '#replica/rpc/call/run-call.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

/**
 * The most that a batch response may hold in all. As in geth, the response that exceeds
 * `--batch-response-max-size` is still sent, but only if the total stays within this higher limit.
 */
const BUFFERED_BYTES_MAX = replicaRpcLimits.bufferedResponseBytesMax.value

const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }

export class BatchResponses {
  /** The total length of the responses that have been set. */
  length = 0

  readonly #isBatch: boolean
  readonly #bytesMax: number
  /** The length above which no further call runs here. */
  readonly #fullBytes: number
  readonly #items: ResponseItem[] = []
  /** The functions that return the items' buffers to the pools from which they are borrowed. */
  #releasers: (() => void)[] = []

  /** @param bytesMax the value of `--batch-response-max-size` */
  constructor(isBatch: boolean, bytesMax: number) {
    this.#isBatch = isBatch
    this.#bytesMax = bytesMax
    this.#fullBytes = Math.min(bytesMax, BATCH_RESPONSE_BYTES_MAX)
  }

  /** True if the remaining calls must not run, and get the result of `skip` instead. */
  get isFull(): boolean {
    return this.length > this.#fullBytes
  }

  /** Returns the response to a call of a full batch. If only the link is full, the gateway sends that call again. */
  skip(call: Call): ReturnType<typeof failure> {
    if (this.length > this.#bytesMax || call.notification) return failure(call, TOO_LARGE)

    const otherwise = errorText(call.idText, TOO_LARGE)
    return { item: { kind: 'forward', reason: 'batch_size', blocks: [], otherwise } }
  }

  /**
   * Sets the item of the call at index `at` without counting its length, for example a placeholder for a
   * later response.
   */
  reserve(at: number, item: ResponseItem): void {
    this.#items[at] = item
  }

  /** Sets the item of the call at index `at`, and adds its length to the total. */
  set(at: number, item: ResponseItem): undefined {
    this.#items[at] = item
    if ('json' in item) this.length += item.json.length
    else if (item.kind === 'encoded') for (const { length } of item.parts) this.length += length
  }

  /**
   * Like `set`, but replaces a response that is too large for the batch with a request to forward the call.
   * The gateway then repeats that call alone, and streams its response.
   *
   * @param refusal the call's error, if its result is too large for a batch but could be streamed alone
   */
  setWithinLimit(at: number, item: ResponseItem, call: Call, refusal?: string): undefined {
    const wasFull = this.length > BUFFERED_BYTES_MAX
    this.set(at, item)

    const fits = this.length <= BUFFERED_BYTES_MAX && refusal === undefined
    if (!this.#isBatch || wasFull || fits) return

    const otherwise = refusal ?? errorText(call.idText, TOO_LARGE)
    this.#items[at] = { kind: 'forward', reason: 'batch_size', blocks: [], otherwise }
    this.length = Math.max(this.length, BUFFERED_BYTES_MAX + 1) // as in geth, the remaining calls fail
  }

  /** Records the function that returns an item's buffer to its pool. */
  borrow(free: () => void): void {
    this.#releasers.push(free)
  }

  /**
   * Returns the response, whose `free` returns the borrowed buffers. Items that are set later still become
   * part of it.
   *
   * @param block the head at which the calls were served
   * @param verifiedNumber the highest block up to which all are proven at the level that the cluster requires
   */
  toResponse(block: BlockRef, verifiedNumber: number): RpcResponse {
    const response = { batch: this.#isBatch, items: this.#items, block, verifiedNumber }
    const releasers = this.#releasers
    if (releasers.length === 0) return response

    this.#releasers = []
    const free =
      releasers.length === 1 ? (releasers[0] as () => void) : () => releasers.forEach((each) => each())
    return Object.assign(response, { free })
  }
}
