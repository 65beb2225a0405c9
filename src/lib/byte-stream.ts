/** Pull-based byte streams, for responses that are too large to hold in memory. */
import type { ByteParts } from './bytes.ts'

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
          left.shift()
          cancel()
          throw error
        }
      }
      return undefined
    },
  }
}
