/**
 * Transport-independent response to one JSON-RPC body (a call or a batch), before it is sent over HTTP or a
 * link.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { ByteStream } from '#lib/byte-stream.ts'
import type { ByteParts } from '#lib/bytes.ts'

/** One call's outcome: the JSON text of its response object, or a request to forward it to a master. */
export type ResponseItem = ItemContent & {
  /** Set if the replica queried an execution client to produce the response. */
  readonly usedClient?: true
}

type ItemContent =
  | { readonly kind: 'responded'; readonly json: string }
  /** The response object in parts, because its result is already encoded as bytes. */
  | { readonly kind: 'encoded'; readonly parts: ByteParts }
  /**
   * A long response that is produced as it is read. It is always the only item, because batches are buffered.
   */
  | { readonly kind: 'streamed'; readonly stream: ByteStream }
  /** The request is a notification and has no response. */
  | { readonly kind: 'silent' }
  /**
   * This store cannot serve the call (`pending`, a transaction not yet in a block, or a block older than the
   * state history). `request` is the call's JSON text, and `otherwise` is the response to use if forwarding
   * fails.
   */
  | { readonly kind: 'forward'; readonly request: string; readonly otherwise: string }
  /**
   * The block is announced but not applied yet. `json` is a -32005 response. If all items are `retry`, the
   * HTTP status is 503.
   */
  | { readonly kind: 'retry'; readonly json: string }

/** The JSON text of a response object: a string, a list of parts, or a stream. */
export type ResponseText = string | ByteParts | ByteStream

/** Wraps a method result that is already encoded as JSON bytes, so that it is not serialised again. */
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

  /** Returns the result in a buffer that the caller may keep. A reusable buffer is copied and freed. */
  detach(): EncodedResult {
    if (this.free === undefined) return this
    const bytes = this.bytes.slice()
    this.free()
    return new EncodedResult(bytes)
  }
}

export interface RpcResponse {
  readonly batch: boolean
  readonly items: readonly ResponseItem[]
  /** The head at which the response was read. Absent if the response does not depend on a block. */
  readonly block?: BlockRef
  readonly verifiedNumber?: number
  /** Returns the buffers of encoded items. Call it once after the last read. */
  readonly free?: () => void
}
