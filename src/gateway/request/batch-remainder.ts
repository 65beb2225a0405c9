/**
 * Completes a batch whose responses may be larger than a link carries at once, because the operator has raised
 * `--batch-response-max-size`. A replica serves the calls that fit, and returns the *remainder*. Those calls are sent
 * one at a time, at the same head, until the responses exceed the limit. As in geth, the response that does so is still
 * sent, and the later calls fail.
 */
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import { type ByteStream, concatStreams } from '#base/lib/byte-stream.ts'
import { joinParts, sizeOf } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { type Call, failure, type Settled } from '#gateway/calls/calls.ts'

const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }

export class BatchRemainder {
  readonly #bytesMax: number
  readonly #isLowOnMemory: MemoryGuard['isLowOnMemory']
  /** The size of the batch's responses so far. */
  #bytes = 0
  /** The turn of the last call that has been added. */
  #last: Promise<unknown> = Promise.resolve()

  /** @param items the replica's responses to the batch */
  constructor(items: readonly ResponseItem[], bytesMax: number, isLowOnMemory: MemoryGuard['isLowOnMemory']) {
    this.#bytesMax = bytesMax
    this.#isLowOnMemory = isLowOnMemory

    for (const item of items) {
      if (item.kind === 'responded') this.#bytes += item.json.length
      else if (item.kind === 'encoded') this.#bytes += sizeOf(item.parts)
    }
  }

  /** Settles a call with `sendAlone` after the earlier ones, if there is still room for its response. */
  settle(call: Call, sendAlone: () => Promise<Settled>): Promise<Settled> {
    const settled = this.#last.then(() => this.#settleNext(call, sendAlone))
    this.#last = settled
    return settled
  }

  async #settleNext(call: Call, sendAlone: () => Promise<Settled>): Promise<Settled> {
    if (this.#bytes > this.#bytesMax) return failure(call, TOO_LARGE)
    if (this.#isLowOnMemory()) return failure(call, retryError('low_memory'))

    const settled = await sendAlone()
    const { json = '' } = settled
    if (typeof json === 'object' && 'next' in json) return { ...settled, ...(await this.#buffer(call, json)) }

    this.#bytes += typeof json === 'string' ? json.length : sizeOf(json)
    return settled
  }

  /** Reads a stream into memory, to learn its size. What exceeds the limit stays a stream, because no call follows it. */
  async #buffer(call: Call, stream: ByteStream): Promise<Settled> {
    const pieces: Uint8Array[] = []
    try {
      while (this.#bytes <= this.#bytesMax) {
        const parts = await stream.next()
        if (parts === undefined) return { json: pieces }

        // Copy the parts, because the stream reuses their buffers.
        const piece = joinParts(parts)
        pieces.push(piece)
        this.#bytes += piece.length

        if (this.#isLowOnMemory(piece.length)) {
          stream.cancel()
          this.#bytes -= sizeOf(pieces)
          return failure(call, retryError('low_memory'))
        }
      }
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      this.#bytes -= sizeOf(pieces)
      return failure(call, retryError('no_replica'))
    }
    return { json: concatStreams([pieces, stream]) }
  }
}
