/**
 * Streams a large result in pages. A compute worker produces one page at a time and serves other calls in
 * between, so a slow reader holds neither a thread nor a view (a read transaction on the store). Every page
 * is read at the head of the first one, even after a reorg has removed that head, because a response that has
 * begun cannot start over.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { type ByteParts, release } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Clock } from '#base/io/clock.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import type { OffloadOutcome } from './compute-messages.ts'
import type { Cursor } from '#replica/rpc/view/result-page.ts'
import type { ResultCache } from '#replica/rpc/view/result-cache.ts'
import { HeadUnavailable } from '#replica/rpc/view/rpc-context.ts'
import { chainBeforeReorg } from '#replica/rpc/view/side-chain.ts'

/**
 * How often a page is retried if its head is unavailable. That can be temporary: a store serves no head while
 * it commits a change that takes several database transactions, and a reorg may interrupt a page.
 */
const RETRIES_MAX = 50
const RETRY_PAUSE_MS = 100

/**
 * Returns a stream that starts with `first` and requests each further page on demand.
 *
 * @param more produces the page that starts at the cursor
 */
export function streamPages(
  first: { readonly parts: ByteParts; readonly next: Cursor },
  more: (from: Cursor, signal: AbortSignal) => Promise<OffloadOutcome>,
  clock: Pick<Clock, 'sleep'>,
): ByteStream {
  const reader = new AbortController()
  let next: Cursor | undefined = first.next
  let page: ByteParts | undefined

  return {
    async next() {
      if (page === undefined) {
        page = first.parts
        return page
      }

      // Free the previous page, which the reader has finished with. Free its whole buffer, which may be longer than the
      // page but has no other user.
      for (const part of page) if (typeof part !== 'string') release(new Uint8Array(part.buffer))
      page = []
      if (next === undefined) return undefined

      // Request the next page, and retry while the store cannot serve its head (`notHeld`).
      let outcome = await more(next, reader.signal)
      for (let retries = 0; outcome.kind === 'notHeld' && retries < RETRIES_MAX; retries++) {
        await clock.sleep(RETRY_PAUSE_MS)
        outcome = await more(next, reader.signal)
      }
      if (outcome.kind !== 'responded' || outcome.item.kind !== 'encoded')
        throw new Fault(
          'replica/response-aborted',
          `cannot finish streamed response: ${REASONS[outcome.kind]}`,
        )

      next = outcome.next
      page = outcome.item.parts
      return page
    },
    cancel: () => reader.abort('the reader disconnected'),
  }
}

/**
 * Returns the source of store views for a page after the first. The views show the chain that ends in `head`,
 * even if a reorg has removed that block.
 */
export function viewsForPage(
  head: BlockRef,
  store: Pick<Store, 'view'>,
  cacheAt: (storeView: StoreView) => ResultCache,
): Pick<Store, 'view'> {
  /** The last block of this chain whose logs were in the log index of the previous view. */
  let indexed = Number.NEGATIVE_INFINITY
  return {
    view() {
      const current = store.view()
      try {
        const view = chainBeforeReorg(head, current, cacheAt(current)) ?? current

        // Abort the page if the log index now covers fewer of this chain's blocks than in the previous view.
        // The running log search has already decided which blocks to look up in the index, and a reorg may
        // have replaced their entries.
        if (view.indexed < indexed) throw new HeadUnavailable(head)
        indexed = Math.min(view.indexed, head.number)
        return view
      } catch (error) {
        current.release()
        throw error
      }
    },
  }
}

/** The explanation in the error message, for each outcome with which a later page can fail. */
const REASONS = {
  responded: 'its next page failed',
  tooLow: 'its block is no longer served',
  notHeld: 'its head was pruned or removed by a deep reorg, or the store is still catching up',
  full: 'too many heavy calls are queued',
  late: 'too many heavy calls are queued',
  failed: 'its next page failed',
} as const satisfies Record<OffloadOutcome['kind'], string>
