/**
 * Streams a large result in pages. A compute worker produces one page at a time and serves other calls in
 * between, so a slow reader holds neither a thread nor a snapshot. Every page is read at the head of the
 * first one. If the store can no longer serve that head, the response is aborted.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import { type ByteParts, release } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { OffloadOutcome } from './compute-messages.ts'
import type { Cursor } from '#replica/rpc/view/result-page.ts'

/**
 * Returns a stream that starts with `first` and requests each further page on demand.
 *
 * @param more produces the page that starts at the cursor
 */
export function streamPages(
  first: { readonly parts: ByteParts; readonly next: Cursor },
  more: (from: Cursor, signal: AbortSignal) => Promise<OffloadOutcome>,
): ByteStream {
  const reader = new AbortController()
  let next: Cursor | undefined = first.next
  let page: ByteParts | undefined
  return {
    async next() {
      if (page === undefined) return (page = first.parts)
      // A page may be shorter than its buffer, but it is the buffer's only user.
      for (const part of page) if (typeof part !== 'string') release(new Uint8Array(part.buffer))
      page = []
      if (next === undefined) return undefined
      const outcome = await more(next, reader.signal)
      if (outcome.kind !== 'responded' || outcome.item.kind !== 'encoded')
        throw new Fault(
          'replica/response-aborted',
          `cannot finish streamed response: ${REASONS[outcome.kind]}`,
        )
      next = outcome.next
      return (page = outcome.item.parts)
    },
    cancel: () => reader.abort('the reader disconnected'),
  }
}

const REASONS = {
  responded: 'its next page failed',
  tooLow: 'its block is no longer served',
  notHeld: 'its block was removed by a reorg',
  full: 'too many heavy calls are queued',
  late: 'too many heavy calls are queued',
  failed: 'its next page failed',
} as const satisfies Record<OffloadOutcome['kind'], string>
