/**
 * Send queue for the responses to one caller.
 *
 * Pieces are sent round-robin while the socket has capacity, so a small response overtakes a large one. Flow
 * control keeps a long response at most one window ahead of the bytes that the caller has acknowledged.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { Connection } from '#io/net/transport.ts'
import { encodePiece } from '#link/codec/link.ts'
import { PIECE_BYTES_MAX } from '#link/codec/response.ts'
import { WINDOW_BYTES } from './limits.ts'
import { type Pieces, streamedPieces, wholePieces } from '#link/streaming/pieces.ts'

/** Limit on the bytes queued on the socket. A short response waits behind at most this many. */
const SOCKET_BYTES_MAX = 256 * 1024
/** Delay before retrying a full socket. */
const FULL_SOCKET_MS = 1

interface Waiting {
  readonly pieces: Pieces
  readonly bytes: number
  readonly gone: (() => void) | undefined
  /** Bytes sent but not yet acknowledged. */
  aheadBytes: number
}

export interface EncodedAnswer {
  readonly parts: readonly Uint8Array[]
  readonly length: number
}

export interface Outbox {
  answers(): number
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
  add(id: number, answer: EncodedAnswer, gone?: () => void): void
  /** Queues a streamed response. If the stream fails, `onError` is called and no last piece is sent. */
  addStream(
    id: number,
    answer: { readonly head: readonly Uint8Array[]; readonly stream: ByteStream },
    events: { readonly gone?: (() => void) | undefined; readonly broke: (thrown: unknown) => void },
  ): void
  taken(id: number, bytes: number): void
  drop(id: number): void
  clear(): void
}

export function createOutbox(connection: Connection, clock: Clock): Outbox {
  const waiting = new Map<number, Waiting>()
  let bytesWaiting = 0
  let retry: Timer | undefined

  const end = (id: number): Waiting | undefined => {
    const answer = waiting.get(id)
    if (answer === undefined) return undefined
    bytesWaiting -= answer.bytes
    waiting.delete(id)
    answer.gone?.()
    return answer
  }
  const drop = (id: number): void => end(id)?.pieces.cancel()
  const pump = (): void => {
    for (const [id, answer] of waiting) {
      if (connection.queuedBytes() > SOCKET_BYTES_MAX) {
        retry ??= clock.after(FULL_SOCKET_MS, () => {
          retry = undefined
          pump()
        })
        return
      }
      if (answer.aheadBytes >= WINDOW_BYTES) continue
      const piece = answer.pieces.next()
      if (piece === undefined) continue
      connection.send(...encodePiece(id, piece))
      if (piece.last) end(id)
      else {
        answer.aheadBytes += piece.parts.reduce((sum, { length }) => sum + length, 0)
        waiting.delete(id)
        waiting.set(id, answer) // move to the back of the queue: the Map iterator visits it again
      }
    }
  }
  const wait = (id: number, answer: Omit<Waiting, 'aheadBytes'>): void => {
    waiting.set(id, { ...answer, aheadBytes: 0 })
    bytesWaiting += answer.bytes
    pump()
  }
  return {
    answers: () => waiting.size,
    bytes: () => bytesWaiting,
    drop,
    add(id, { parts, length }, gone) {
      if (waiting.size === 0 && length <= PIECE_BYTES_MAX && connection.queuedBytes() <= SOCKET_BYTES_MAX) {
        connection.send(...encodePiece(id, { last: true, parts }))
        return gone?.()
      }
      wait(id, { pieces: wholePieces(parts), bytes: length, gone })
    },
    addStream(id, { head, stream }, { gone, broke }) {
      const pieces = streamedPieces(head, stream, {
        left: () => connection.drained(),
        ready: pump,
        broke(thrown) {
          if (end(id) !== undefined) broke(thrown)
        },
      })
      wait(id, { pieces, bytes: 0, gone })
    },
    taken(id, bytes) {
      const answer = waiting.get(id)
      if (answer === undefined) return
      answer.aheadBytes -= bytes
      pump()
    },
    clear() {
      retry?.cancel()
      for (const id of [...waiting.keys()]) drop(id)
    },
  }
}
