/** The answer to one body of JSON-RPC, before it becomes an HTTP response or a response on a link. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { Parts } from '#lib/bytes.ts'

/** One call's outcome: the JSON text of its response object, or a request to forward it to a master. */
export type AnswerItem =
  | { readonly kind: 'answered'; readonly json: string }
  /** The response object in parts, because its result is already encoded as bytes. */
  | { readonly kind: 'encoded'; readonly parts: Parts }
  /** A long response that is made while it is read. It is the only item of its answer: a batch is whole. */
  | { readonly kind: 'streamed'; readonly stream: ByteStream }
  /** The request is a notification and has no response. */
  | { readonly kind: 'silent' }
  /**
   * This store cannot answer (`pending`, a transaction not in a block, a block below the horizon). `request`
   * is the call's JSON text; `otherwise` is the response if forwarding fails.
   */
  | { readonly kind: 'forward'; readonly request: string; readonly otherwise: string }
  /**
   * The block is announced but not applied yet. `json` is a -32005 response. If all items are `retry`, the
   * HTTP status is 503.
   */
  | { readonly kind: 'retry'; readonly json: string }

/** The JSON text of a response object: whole, in parts, or as a stream. */
export type ResponseText = string | Parts | ByteStream

/** The result of a method that encodes its own JSON as bytes. */
export class EncodedResult {
  readonly bytes: Uint8Array
  /**
   * Present where the bytes are in a reusable buffer. Call it once after the last read to return the buffer;
   * otherwise the garbage collector frees it.
   */
  readonly free: (() => void) | undefined

  constructor(bytes: Uint8Array, free?: () => void) {
    this.bytes = bytes
    this.free = free
  }

  /** The same result in memory of its own, for a caller that keeps it. */
  own(): EncodedResult {
    if (this.free === undefined) return this
    const bytes = this.bytes.slice()
    this.free()
    return new EncodedResult(bytes)
  }
}

export interface Answer {
  readonly batch: boolean
  readonly items: readonly AnswerItem[]
  /** The head at which the answer was read; absent where the answer does not depend on a block. */
  readonly block?: BlockRef
  readonly verifiedNumber?: number
  /** Returns the buffers of encoded items. Call it once after the last read. */
  readonly free?: () => void
}
