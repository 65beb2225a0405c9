/**
 * A long result in pages. A compute thread makes one page at a time and then serves other calls, so a slow reader holds neither a thread nor a
 * snapshot. Each page is made at the head of the first one; when the store has left that head, the answer breaks off.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import { type Parts, release } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { AsideOutcome } from './compute-messages.ts'
import type { Cursor } from '#replica/rpc/view/result-page.ts'

/** @param more makes the page that begins at the cursor */
export function streamPages(
  first: { readonly parts: Parts; readonly next: Cursor },
  more: (from: Cursor, signal: AbortSignal) => Promise<AsideOutcome>,
): ByteStream {
  const reader = new AbortController()
  let next: Cursor | undefined = first.next
  let page: Parts | undefined
  return {
    async next() {
      if (page === undefined) return (page = first.parts)
      // A page may be shorter than its buffer, which holds nothing else.
      for (const part of page) if (typeof part !== 'string') release(new Uint8Array(part.buffer))
      page = []
      if (next === undefined) return undefined
      const outcome = await more(next, reader.signal)
      if (outcome.kind !== 'answered' || outcome.item.kind !== 'encoded')
        throw new Fault('replica/answer-broken', `a long answer cannot be finished: ${WHY[outcome.kind]}`)
      next = outcome.next
      return (page = outcome.item.parts)
    },
    cancel: () => reader.abort('the reader is gone'),
  }
}

const WHY = {
  answered: 'its next page failed',
  tooLow: 'its block is not served any more',
  notHeld: 'its block was reorganised away',
  full: 'too many heavy calls wait',
  failed: 'its next page failed',
} as const satisfies Record<AsideOutcome['kind'], string>
