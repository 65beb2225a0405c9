/** Splits buffered and streamed responses into the pieces that a link sends. */
import type { ByteStream } from '#lib/byte-stream.ts'
import { type Parts, utf8 } from '#lib/bytes.ts'
import { type PieceParts, piecesOf } from '#link/codec/response.ts'

/**
 * Yields the pieces of one response in order. `next` returns undefined while the next piece is being
 * produced.
 */
export interface Pieces {
  next(): PieceParts | undefined
  /** Drops the remaining pieces. */
  cancel(): void
}

export function wholePieces(parts: readonly Uint8Array[]): Pieces {
  const pieces = piecesOf(parts)
  return { next: () => pieces.next().value as PieceParts | undefined, cancel: () => {} }
}

/**
 * Splits a streamed response into pieces. The stream is read again only after all its earlier bytes are sent,
 * because it may then reuse its buffers.
 *
 * @param head bytes that precede those of the stream
 * @param events `drained` resolves when all pieces so far are sent; `onReady` is called when an awaited piece
 *   is available
 */
export function streamedPieces(
  head: readonly Uint8Array[],
  stream: ByteStream,
  events: {
    readonly left: () => Promise<void>
    readonly ready: () => void
    readonly broke: (thrown: unknown) => void
  },
): Pieces {
  /** Undefined while the stream is being read. */
  let pieces: Iterator<PieceParts, void> | undefined = piecesOf(head)
  let isOver = false

  const makeMore = async (): Promise<void> => {
    let parts: Parts | undefined
    try {
      await events.left()
      if (!isOver) parts = await stream.next()
    } catch (thrown) {
      if (isOver) return
      isOver = true
      return events.broke(thrown)
    }
    if (isOver) return
    isOver = parts === undefined
    pieces = piecesOf((parts ?? []).map((part) => (typeof part === 'string' ? utf8(part) : part)))
    events.ready()
  }
  return {
    next() {
      const piece = pieces?.next().value
      if (piece !== undefined) return { last: isOver, parts: piece.parts }
      if (pieces !== undefined) void makeMore()
      pieces = undefined
      return undefined
    },
    cancel() {
      if (isOver) return
      isOver = true
      stream.cancel()
    },
  }
}
