/**
 * Send queue for the responses on one link connection.
 *
 * A response is sent in pieces of at most 64 KiB. The pieces of all responses are sent round-robin while the
 * socket has capacity, so a small response overtakes a large one. Flow control keeps a long response at most
 * one window (`WINDOW_BYTES`) ahead of the bytes that the caller has acknowledged.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { encodePiece } from '#cluster/link/codec/link.ts'
import { PIECE_BYTES_MAX } from '#cluster/link/codec/response.ts'
import { WINDOW_BYTES } from './limits.ts'
import { type Pieces, streamedPieces, bufferedPieces } from '#cluster/link/streaming/pieces.ts'

/** Limit on the bytes queued on the socket. A short response waits behind at most this many. */
const SOCKET_BYTES_MAX = 256 * 1024
/** Delay before retrying a full socket. */
const FULL_SOCKET_RETRY_MS = 1

interface QueuedResponse {
  readonly pieces: Pieces
  readonly bytes: number
  readonly onDone: (() => void) | undefined
  /** Bytes sent but not yet acknowledged. */
  unackedBytes: number
}

export interface EncodedResponse {
  readonly parts: readonly Uint8Array[]
  readonly length: number
}

export interface Outbox {
  /** Returns the number of queued responses. */
  size(): number
  /**
   * Returns the total size of buffered responses. Streams do not count, because they are produced as they are
   * sent.
   */
  bytes(): number
  /**
   * Queues a complete response.
   *
   * @param onDone called once, when the last piece has been sent or the response is dropped
   */
  add(id: number, response: EncodedResponse, onDone?: () => void): void
  /** Queues a streamed response. If the stream fails, `onError` is called and no last piece is sent. */
  addStream(
    id: number,
    response: { readonly head: readonly Uint8Array[]; readonly stream: ByteStream },
    events: { readonly onDone?: (() => void) | undefined; readonly onError: (error: unknown) => void },
  ): void
  /** Records that the caller has consumed `bytes` more bytes of a response, so that as many more may be sent. */
  acknowledge(id: number, bytes: number): void
  drop(id: number): void
  clear(): void
}

/** Creates the outbox of one connection. */
export function createOutbox(connection: Connection, clock: Clock): Outbox {
  const queue = new Map<number, QueuedResponse>()
  let queuedBytes = 0
  let retry: Timer | undefined

  /** Removes a response from the queue and calls its `onDone`. Returns undefined if it was not queued. */
  const end = (id: number): QueuedResponse | undefined => {
    const response = queue.get(id)
    if (response === undefined) return undefined
    queuedBytes -= response.bytes
    queue.delete(id)
    response.onDone?.()
    return response
  }

  const drop = (id: number): void => end(id)?.pieces.cancel()

  /** Sends pieces round-robin until the socket is full, or every response waits for data or an acknowledgement. */
  const pump = (): void => {
    for (const [id, response] of queue) {
      if (connection.queuedBytes() > SOCKET_BYTES_MAX) {
        retry ??= clock.after(FULL_SOCKET_RETRY_MS, () => {
          retry = undefined
          pump()
        })
        return
      }

      if (response.unackedBytes >= WINDOW_BYTES) continue
      const piece = response.pieces.next()
      if (piece === undefined) continue

      connection.send(...encodePiece(id, piece))
      if (piece.last) {
        end(id)
        continue
      }

      // Move the response to the back of the queue, where this loop's Map iterator visits it again.
      response.unackedBytes += piece.parts.reduce((sum, { length }) => sum + length, 0)
      queue.delete(id)
      queue.set(id, response)
    }
  }

  const enqueue = (id: number, response: Omit<QueuedResponse, 'unackedBytes'>): void => {
    queue.set(id, { ...response, unackedBytes: 0 })
    queuedBytes += response.bytes
    pump()
  }

  return {
    size: () => queue.size,
    bytes: () => queuedBytes,
    drop,
    add(id, { parts, length }, onDone) {
      // Bypass the queue if it is empty, the response fits one piece, and the socket has capacity.
      if (queue.size === 0 && length <= PIECE_BYTES_MAX && connection.queuedBytes() <= SOCKET_BYTES_MAX) {
        connection.send(...encodePiece(id, { last: true, parts }))
        return onDone?.()
      }
      enqueue(id, { pieces: bufferedPieces(parts), bytes: length, onDone })
    },
    addStream(id, { head, stream }, { onDone, onError }) {
      const pieces = streamedPieces(head, stream, {
        drained: () => connection.drained(),
        onReady: pump,
        onError(error) {
          if (end(id) !== undefined) onError(error)
        },
      })
      enqueue(id, { pieces, bytes: 0, onDone })
    },
    acknowledge(id, bytes) {
      const response = queue.get(id)
      if (response === undefined) return
      response.unackedBytes -= bytes
      pump()
    },
    clear() {
      retry?.cancel()
      for (const id of [...queue.keys()]) drop(id)
    },
  }
}
