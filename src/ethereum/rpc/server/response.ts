/**
 * Transport-independent response to one JSON-RPC body (a call or a batch), before it is sent over HTTP or a
 * link.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'

/** One call's outcome: the JSON text of its response object, or a request to forward it to a master. */
export type ResponseItem = ItemContent & {
  /** Set if the replica queried a node to produce the response. */
  readonly usedClient?: true
  /**
   * Set if the response relies on a node's confirmations instead of trusted rules
   * (docs/internals/portable-calls.md).
   */
  readonly isPortable?: true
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
  | ForwardItem
  | RetryItem

/** A replica lacks what a call reads: `pending`, a transaction that is in no block, or an old block or state. */
export interface ForwardItem {
  readonly kind: 'forward'
  readonly reason: ForwardReason
  /** For each block that the call's parameters select, that block if it is on the replica's chain. */
  readonly blocks: readonly (BlockRef | undefined)[]
  /** The response to use if no other member or upstream serves the call. */
  readonly otherwise: string
  /**
   * The replica's oldest block when it ran the call, if it prunes blocks. The status that it last reported to
   * the gateway may name an older one.
   */
  readonly prunedBelow?: number
  /**
   * Set if this is a portable call, and the node has yet to confirm that it executes such a call as the
   * replica does. The replica may then serve it in a moment. This flag is never sent to a gateway.
   */
  readonly awaitsEvidence?: true
}

/**
 * Why a replica or master has not served a call that it may serve later.
 *
 * - `early`: the call needs a later head.
 * - `left`: the replica or node is not on the chain of the call's block.
 * - `deferred`, `stalled`: the node is unavailable or silent, so the master has not passed the call on.
 * - `refused`: the master or the node is overloaded, and has not run the call.
 * - `lost`: the node may have run the call.
 */
export const RETRY_CAUSES = ['early', 'left', 'deferred', 'stalled', 'refused', 'lost'] as const

/**
 * A call that may be served later. `json` is its -32005 response. If all items are of this kind, the HTTP
 * status is 503.
 */
export interface RetryItem {
  readonly kind: 'retry'
  readonly json: string
  readonly cause: (typeof RETRY_CAUSES)[number]
  /** The number of the announced block that an `early` call waits for. */
  readonly block?: number
}

/** The JSON text of a response object: a string, a list of parts, or a stream. */
export type ResponseText = string | ByteParts | ByteStream

/** Returns the response object of an item that has one to send. */
export function textOf(item: Exclude<ResponseItem, { kind: 'forward' | 'silent' }>): ResponseText {
  if (item.kind === 'encoded') return item.parts
  if (item.kind === 'streamed') return item.stream
  return item.json
}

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

/** Like `EncodedResult`, for a result in several parts, of which some belong to a cache. */
export class EncodedParts {
  readonly parts: readonly Uint8Array[]
  readonly free: (() => void) | undefined

  constructor(parts: readonly Uint8Array[], free?: () => void) {
    this.parts = parts
    this.free = free
  }
}

export interface RpcResponse {
  readonly batch: boolean
  readonly items: readonly ResponseItem[]
  /** The head at which the response was read. Absent if the response does not depend on a block. */
  readonly block?: BlockRef
  /** The highest block, at most `block`, up to which all blocks are proven at the cluster's level or above. */
  readonly verifiedNumber?: number
  /** Returns the buffers of encoded items. Call it once after the last read. */
  readonly free?: () => void
}
