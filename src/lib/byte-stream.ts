/** Bytes too many to hold at once: an answer that is made while its client reads it. */
import type { Parts } from './bytes.ts'

/** Bytes that are made while they are read. The reader asks for more when it has room. */
export interface ByteStream {
  /**
   * The next parts in order, undefined at the end. One call at a time; parts stay valid until the next call. Throws or rejects where the
   * stream breaks off, and nothing follows.
   */
  next(): Parts | undefined | Promise<Parts | undefined>
  /** The reader wants no more. Called at most once, and not after the end or a break. A call of `next` may still be open. */
  cancel(): void
}

/** Concatenates texts into one stream. A nested stream is read only when it is reached. */
export function inARow(texts: readonly (Parts | ByteStream)[]): ByteStream {
  const left = [...texts]
  const cancel = (): void => {
    for (const text of left) if ('next' in text) text.cancel()
  }
  return {
    cancel,
    async next() {
      for (let text = left[0]; text !== undefined; text = left[0]) {
        if (!('next' in text)) return left.shift() as Parts
        try {
          const parts = await text.next()
          if (parts !== undefined) return parts
          left.shift()
        } catch (thrown) {
          left.shift()
          cancel()
          throw thrown
        }
      }
      return undefined
    },
  }
}
