/**
 * Function calls on a link whose two ends are in one thread, as when a gateway runs in a replica's RPC thread.
 *
 * Such a link is dialled like any other. The gateway then asks the replica in its thread whether it has accepted this very
 * connection, which the handshake's id shows. If so, requests and their replies are function calls between the same two
 * objects that otherwise encode them (`PendingRequests` and `LinkCaller`), so every limit and outcome is the same.
 *
 * Everything else stays on the socket: statuses, head moves, cancellations, and the long responses that need its flow control.
 */
import { fromUtf8, sizeOf } from '#base/lib/bytes.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import type { LinkRequest, ToCaller } from '#cluster/link/codec/link.ts'
import { COLLECTED_BYTES_MAX, TEXT_BYTES_MAX, UNSTREAMED_BYTES_MAX } from '#cluster/link/codec/response.ts'
import type { ResponseItem, RpcResponse } from '#ethereum/rpc/server/response.ts'

/** The longest single response of cached bytes that is passed whole. A WebSocket buffers as much of a stream. */
const CACHED_BYTES_MAX = 16 * 1024 * 1024

/** The replica in a gateway's own thread. */
export interface LocalReplica {
  /**
   * Returns the function that runs a request of this connection, whose replies then go to `receiver`. Returns undefined if
   * this thread has not accepted the connection.
   */
  attach(connectionId: string, receiver: LocalReceiver): LocalSend | undefined
  /**
   * Closes all links at once, and accepts no more. The results of running requests are discarded, even of the one that has
   * called this, and their gateways retry them elsewhere.
   */
  disconnect(): void
}

/** Runs a request. The reply arrives before this returns if the handler is synchronous. */
export type LocalSend = (request: LinkRequest) => void

/** A message about one request, other than its response. */
export type RequestEvent = Extract<ToCaller, { kind: 'notHeld' | 'rejected' | 'fetching' }>

/** The gateway's end of a local link. */
export interface LocalReceiver {
  onResponse(id: number, response: RpcResponse): void
  onMessage(message: RequestEvent): void
  /** Called when the replica has closed the link, before the socket reports that. */
  end(): void
}

/**
 * Returns true if a response may be handed to the gateway whole. A long one must be streamed instead, so that a slow
 * reader cannot make the gateway hold it. Cached bytes may be longer, because all readers share them.
 */
export function isPassedWhole({ items }: RpcResponse): boolean {
  if (items.length !== 1) return items.reduce((sum, item) => sum + lengthOf(item), 0) <= COLLECTED_BYTES_MAX

  const item = items[0] as ResponseItem
  const length = lengthOf(item)
  if (length <= UNSTREAMED_BYTES_MAX) return true
  if (item.kind !== 'encoded' || length > CACHED_BYTES_MAX) return false

  const uncached = item.parts.filter((part) => typeof part === 'string' || cacheMarkOf(part) === undefined)
  return sizeOf(uncached) <= UNSTREAMED_BYTES_MAX
}

function lengthOf(item: ResponseItem): number {
  if (item.kind === 'responded') return item.json.length
  if (item.kind === 'encoded') return sizeOf(item.parts)
  return item.kind === 'streamed' ? Number.POSITIVE_INFINITY : 0
}

/**
 * Gives a response the form that it has after the codec, without copying its long items. A short item is a string,
 * because the gateway looks for errors and "not found" only in those, and `free` may be called repeatedly.
 */
export function asReceived(response: RpcResponse): RpcResponse {
  const { items, free } = response
  if (free === undefined && !items.some(isShortInParts)) return response

  const received = { ...response, items: items.map(withShortText) }
  if (free === undefined) return received

  let isFreed = false
  received.free = () => {
    if (!isFreed) free()
    isFreed = true
  }

  // Return the buffers at once if no item refers to them, because the gateway's readers of strings do not.
  if (!received.items.some(({ kind }) => kind === 'encoded')) received.free()
  return received
}

function isShortInParts(item: ResponseItem): item is ResponseItem & { kind: 'encoded' } {
  return item.kind === 'encoded' && sizeOf(item.parts) <= TEXT_BYTES_MAX
}

function withShortText(item: ResponseItem): ResponseItem {
  if (!isShortInParts(item)) return item

  // Decode the parts one by one, which saves a copy. None ends within a character.
  let json = ''
  for (const part of item.parts) json += typeof part === 'string' ? part : fromUtf8(part)

  const { usedClient, isPortable } = item
  return { kind: 'responded', json, ...(usedClient && { usedClient }), ...(isPortable && { isPortable }) }
}
