/**
 * Streams the status document to every open page as server-sent events (HTML standard, 9.2).
 *
 * Rapid changes are coalesced. Each event carries the complete document, so a slow browser simply skips
 * versions.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { dashboardLimits } from '#cluster/status/limits.ts'

const BROWSERS_MAX = dashboardLimits.browsersMax.value
/** Minimum time between two updates to a browser; changes in between are coalesced. */
export const UPDATE_INTERVAL_MS = 100

export interface DocumentStream {
  /** Signals that the document has changed. */
  changed(): void
  /** Opens a stream for one page. Returns undefined if too many are open. */
  open(): ByteStream | undefined
  /** Returns true while any page is open. */
  isWatched(): boolean
  /** Resolves once a page is open. */
  untilWatched(): Promise<void>
  close(): void
}

export function createDocumentStream(document: () => unknown, clock: Clock): DocumentStream {
  /** The wake-up function of each open page. */
  const pages = new Set<() => void>()
  let newest: { readonly text: Uint8Array; readonly version: number } = { text: new Uint8Array(), version: 0 }
  let sentMs = Number.NEGATIVE_INFINITY
  let timer: Timer | undefined
  let isClosed = false
  /** Resolves when the next page opens. */
  let opened = Promise.withResolvers<void>()

  const send = (): void => {
    timer = undefined
    sentMs = clock.nowMs()
    newest = { text: utf8(`data: ${JSON.stringify(document())}\n\n`), version: newest.version + 1 }
    for (const wake of pages) wake()
  }

  return {
    changed() {
      if (pages.size === 0) return
      timer ??= clock.after(Math.max(0, sentMs + UPDATE_INTERVAL_MS - clock.nowMs()), send)
    },

    open() {
      if (pages.size >= BROWSERS_MAX) return undefined

      let woken = Promise.withResolvers<void>()
      let seen = newest.version
      const wake = (): void => woken.resolve()
      pages.add(wake)

      opened.resolve()
      opened = Promise.withResolvers()
      this.changed()

      return {
        async next() {
          while (newest.version === seen && pages.has(wake) && !isClosed) {
            await woken.promise
            woken = Promise.withResolvers()
          }

          if (isClosed || !pages.has(wake)) return undefined
          seen = newest.version
          return [newest.text]
        },
        cancel() {
          pages.delete(wake)
          wake()
        },
      }
    },

    isWatched: () => pages.size > 0,
    untilWatched: () => (pages.size > 0 ? Promise.resolve() : opened.promise),

    close() {
      isClosed = true
      timer?.cancel()
      for (const wake of pages) wake()
    },
  }
}
