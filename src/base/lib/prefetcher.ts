/**
 * Loads the pages of a store from the disk concurrently, ahead of the synchronous reads that need them. This
 * is a part of `PageCache` (base/io/storage/page-cache.ts), declared here for code that must not import I/O.
 */
export interface Prefetcher {
  /** True if this thread has recently read a page that was not in memory. */
  readonly isCold: boolean
  /** Loads the pages that `read` needs for all items. `read` may run many times, so it must have no effects. */
  prefetch<T>(items: readonly T[], read: (item: T) => unknown): void
  /** Ends the running trial, by throwing, if it has guessed too many values or has run on guesses for too long. */
  limitGuessing(): void
}
