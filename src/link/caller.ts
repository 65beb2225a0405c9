/**
 * Server side of one link connection: serves a caller's requests from the end of the handshake until the
 * connection closes.
 *
 * Responses are split into pieces and interleaved, so a large response never delays small ones. Every request
 * has a deadline and can be cancelled, and the number of requests in flight is limited.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import { messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Connection } from '#io/net/transport.ts'
import type { RpcResponse } from '#rpc/response.ts'
import {
  decodeToServer,
  encodeToCaller,
  type LinkRequest,
  type RejectReason,
  type ToCaller,
  type ToServer,
} from '#link/codec/link.ts'
import { COLLECTED_BYTES_MAX, encodeResponse, PIECE_BYTES_MAX } from '#link/codec/response.ts'
import { BlockMemo } from '#link/codec/bytes.ts'
import { createHeadMemo } from '#link/codec/head.ts'
import { createMoveSender } from './moves.ts'
import { createOutbox } from './outbox.ts'
import type { LinkHandlerResult, LinkHandler, LinkServerDeps, PendingReader } from './server-deps.ts'
import { traced } from './traced.ts'
import { InFlightRequest } from './in-flight-request.ts'

/** Concurrent requests per link, until their responses are fully sent; more are rejected as overloaded. */
export const REQUESTS_PER_LINK_MAX = 1_024
/** Queued responses per link; then large ones are rejected. Below what the other end buffers. */
export const OUTBOX_BYTES_MAX = 48 * 1024 * 1024
/** Unread bytes at which a link is closed. More than all head changes that a replica keeps. */
export const UNREAD_BYTES_MAX = 8 * 1024 * 1024
/** Unread bytes at which a link stops receiving pending transactions. */
const PENDING_UNREAD_BYTES_MAX = 1024 * 1024

export interface LinkCaller {
  inFlight(): number
  /** Returns true if no request is running and no response is waiting to be sent. */
  isIdle(): boolean
  status(message: Uint8Array): void
  close(): void
}

type CallerDeps = LinkServerDeps & {
  readonly isDraining: () => boolean
  readonly onClose: () => void
}

/**
 * Starts serving requests on a connection whose handshake is complete.
 *
 * @param name the caller's name, for the log
 */
export function createLinkCaller(connection: Connection, name: string, deps: CallerDeps): LinkCaller {
  const { clock, log } = deps
  const running = new Map<number, InFlightRequest<unknown>>()
  const outbox = createOutbox(connection, clock)
  const moves = createMoveSender(connection, deps)
  const memo = createHeadMemo()
  const blockMemo = new BlockMemo()
  const sendMessage = (message: Exclude<ToCaller, { kind: 'piece' }>): void =>
    connection.send(encodeToCaller(message))

  let endPending = (): void => {}
  const followPending = (isWanted: boolean): void => {
    endPending()
    endPending = (isWanted && deps.pending?.follow({ onTransactions: sendPending })) || (() => {})
  }
  const sendPending: PendingReader['onTransactions'] = (transactions) => {
    if (connection.queuedBytes() > PENDING_UNREAD_BYTES_MAX) return false
    sendMessage({ kind: 'pending', transactions })
    return true
  }

  const end = (): void => {
    outbox.clear()
    for (const request of running.values()) request.abort('caller disconnected')
    running.clear()
    endPending()
    deps.onClose()
  }

  const rejectReason = (id: number): RejectReason | undefined => {
    if (deps.isDraining()) return 'draining'
    const full = running.size + outbox.size() >= REQUESTS_PER_LINK_MAX
    return full || running.has(id) || deps.isShort?.() === true ? 'overloaded' : undefined
  }

  const send = (id: number, response: LinkHandlerResult, request?: InFlightRequest<unknown>): void => {
    if ('kind' in response)
      return sendMessage(
        response.kind === 'notHeld' ? { kind: 'notHeld', id } : { kind: 'rejected', id, why: 'overloaded' },
      )
    const [item] = response.items
    if (item?.kind === 'streamed') return sendStream(id, response, item.stream)
    const parts = encodeDetached(response, blockMemo)
    const length = parts.reduce((sum, part) => sum + part.length, 0)
    // Exceeding the caller's buffer limit would close the connection and fail every response on it. The
    // caller buffers batches and the responses of masters, which carry no block.
    const isCollected = response.items.length > 1 || response.block === undefined
    if (isCollected && length > COLLECTED_BYTES_MAX)
      return sendMessage({ kind: 'rejected', id, why: 'failed' })
    // Always send short responses. Otherwise one user who reads a long response slowly would block the link
    // for everyone.
    if (length > PIECE_BYTES_MAX && outbox.size() > 0 && outbox.bytes() + length > OUTBOX_BYTES_MAX)
      return sendMessage({ kind: 'rejected', id, why: 'overloaded' })
    outbox.add(id, { parts, length }, request?.takePermit())
  }
  /**
   * If the stream fails, the caller receives `failed` instead of the last piece and aborts its own response.
   */
  const sendStream = (id: number, response: RpcResponse, stream: ByteStream): void =>
    outbox.addStream(
      id,
      { head: encodeResponse(response, blockMemo), stream },
      { onError: (error) => failed(id, error) },
    )
  const failed = (id: number, error: unknown): void => {
    // One failed request must not affect the others. The caller retries on another member.
    log.error('a request failed', { caller: name, error: messageOf(error) })
    sendMessage({ kind: 'rejected', id, why: 'failed' })
  }
  const finish = async (
    id: number,
    response: Promise<LinkHandlerResult>,
    request: InFlightRequest<unknown>,
  ): Promise<void> => {
    try {
      const settled = await response
      if (!request.isAborted) send(id, settled, request)
    } catch (error) {
      if (!request.isAborted) failed(id, error)
    } finally {
      request.end()
      if (running.get(id) === request) running.delete(id)
    }
  }
  const run = <Head>(message: LinkRequest, head: Head, handler: LinkHandler<Head> | undefined): void => {
    const { id, body, deadlineMs } = message
    const why = handler === undefined ? 'failed' : rejectReason(id)
    if (why !== undefined || handler === undefined)
      return sendMessage({ kind: 'rejected', id, why: why ?? 'failed' })
    const request = new InFlightRequest(head, message.client)
    try {
      const response = traced(handler, message, deps.tracer)(body, request)
      if (!(response instanceof Promise)) return send(id, response)
      running.set(id, request)
      request.setDeadline(deadlineMs, clock)
      void finish(id, response, request)
    } catch (error) {
      failed(id, error)
    }
  }

  const onMessage = (message: ToServer): void => {
    if (message.kind === 'request')
      if (message.head === undefined) run(message, undefined, deps.forward)
      else run(message, message.head, deps.handle)
    else if (message.kind === 'cancel') {
      running.get(message.id)?.abort('request cancelled by caller')
      running.delete(message.id)
      outbox.drop(message.id)
    } else if (message.kind === 'consumed') outbox.acknowledge(message.id, message.bytes)
    else if (message.kind === 'wantMoves') moves.start()
    else if (message.kind === 'wantPending') followPending(message.isWanted)
    else if (deps.feedEnd !== undefined)
      void sendFeedEnd(message.nonce, { log, feedEnd: deps.feedEnd }, sendMessage)
  }

  connection.onLost(end)
  connection.onMessage((bytes) => {
    try {
      onMessage(decodeToServer(bytes, memo))
    } catch (error) {
      log.warn('cannot decode link message from caller, closing connection', {
        caller: name,
        error: messageOf(error),
      })
      connection.close()
    }
  }, 'borrowed')
  return {
    inFlight: () => running.size,
    isIdle: () => running.size === 0 && outbox.size() === 0,
    status(message) {
      if (connection.queuedBytes() > UNREAD_BYTES_MAX) return connection.close()
      moves.flush()
      connection.send(message)
    },
    close: () => connection.close(),
  }
}

/**
 * Encodes a response and copies its borrowed buffers, because no event signals when the caller has received
 * them.
 */
function encodeDetached(response: RpcResponse, memo: BlockMemo): readonly Uint8Array[] {
  const parts = encodeResponse(response, memo)
  if (response.free === undefined) return parts
  const own = parts.map((part) => part.slice())
  response.free()
  return own
}

async function sendFeedEnd(
  nonce: number,
  { feedEnd, log }: { readonly feedEnd: () => Promise<number>; readonly log: Logger },
  sendMessage: (message: ToCaller & { kind: 'feedEnd' }) => void,
): Promise<void> {
  try {
    sendMessage({ kind: 'feedEnd', nonce, next: await feedEnd() })
  } catch (error) {
    // The gateway retries, and treats the end of the feed as unknown until then.
    log.warn("cannot read the feed's end position for a starting gateway", { error: messageOf(error) })
  }
}
