/** Pull-based byte streams, for responses that are too large to hold in memory. */
import { type ByteParts, joinParts } from './bytes.ts'

/**
 * Bytes that are produced on demand. The reader requests more when it is ready, which provides backpressure.
 */
export interface ByteStream {
  /**
   * Returns the next parts, or undefined at the end. One call at a time; the parts stay valid until the next
   * call. Throws or rejects if the stream fails, and nothing follows a failure.
   */
  next(): ByteParts | undefined | Promise<ByteParts | undefined>
  /**
   * Stops the stream. Called at most once, and never after the end or a failure. A call of `next` may still
   * be pending.
   */
  cancel(): void
}

/** Concatenates parts and streams into one stream. A nested stream is read only when it is reached. */
export function concatStreams(texts: readonly (ByteParts | ByteStream)[]): ByteStream {
  const left = [...texts]
  const cancel = (): void => {
    for (const text of left) if ('next' in text) text.cancel()
  }

  return {
    cancel,
    async next() {
      for (let text = left[0]; text !== undefined; text = left[0]) {
        if (!('next' in text)) return left.shift() as ByteParts

        try {
          const parts = await text.next()
          if (parts !== undefined) return parts
          left.shift()
        } catch (error) {
          // Cancel the later streams, but not the one that has failed.
          left.shift()
          cancel()
          throw error
        }
      }
      return undefined
    },
  }
}

/**
 * Reads the ASCII text at the start of a stream, up to and including `marker`.
 *
 * @returns that text, which is empty if the first `bytesMax` bytes lack the marker, and a stream of the rest
 */
export async function readThrough(
  stream: ByteStream,
  marker: string,
  bytesMax: number,
): Promise<{ readonly start: string; readonly rest: ByteStream }> {
  let bytes: Uint8Array = new Uint8Array(0)
  for (;;) {
    const parts = await stream.next()
    bytes = joinParts([bytes, ...(parts ?? [])])
    const text = String.fromCharCode(...bytes.subarray(0, bytesMax))
    const end = text.includes(marker) ? text.indexOf(marker) + marker.length : 0

    const hasEnded = parts === undefined
    if (end === 0 && !hasEnded && bytes.length < bytesMax) continue

    const unread = [bytes.subarray(end)]
    return { start: text.slice(0, end), rest: concatStreams(hasEnded ? [unread] : [unread, stream]) }
  }
}
