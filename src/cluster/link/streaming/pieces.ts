/**
 * Splits buffered and streamed responses into pieces: the messages of at most 64 KiB in which a link sends
 * them.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { type ByteParts, utf8 } from '#base/lib/bytes.ts'
import { type OutgoingPiece, piecesOf } from '#cluster/link/codec/response.ts'

/**
 * Yields the pieces of one response in order. `next` returns undefined while the next piece is being
 * produced.
 */
export interface Pieces {
  next(): OutgoingPiece | undefined
  /** Drops the remaining pieces. */
  cancel(): void
}

/** Splits a complete, encoded response into pieces. */
export function bufferedPieces(parts: readonly Uint8Array[]): Pieces {
  const pieces = piecesOf(parts)
  return { next: () => pieces.next().value as OutgoingPiece | undefined, cancel: () => {} }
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
    readonly drained: () => Promise<void>
    readonly onReady: () => void
    readonly onError: (error: unknown) => void
  },
): Pieces {
  /** The remaining pieces of the last read, or undefined while the stream is being read. */
  let pieces: Iterator<OutgoingPiece, void> | undefined = piecesOf(head)
  /** True once the stream has ended, failed or been cancelled. */
  let isDone = false

  const readMore = async (): Promise<void> => {
    let parts: ByteParts | undefined
    try {
      await events.drained()
      if (!isDone) parts = await stream.next()
    } catch (error) {
      if (isDone) return
      isDone = true
      return events.onError(error)
    }
    if (isDone) return

    // At the end of the stream there are no parts, which yields one empty piece that is sent as the last.
    isDone = parts === undefined
    pieces = piecesOf((parts ?? []).map((part) => (typeof part === 'string' ? utf8(part) : part)))
    events.onReady()
  }

  return {
    next() {
      const piece = pieces?.next().value
      if (piece !== undefined) return { last: isDone, parts: piece.parts }

      // The pieces are used up, so read the stream again unless a read is already under way.
      if (pieces !== undefined) void readMore()
      pieces = undefined
      return undefined
    },
    cancel() {
      if (isDone) return
      isDone = true
      stream.cancel()
    },
  }
}
