/** The part of a `PageCache` (base/io/storage/page-cache.ts) with which code that imports no I/O overlaps its cold reads. */
export interface Prefetcher {
  readonly isCold: boolean
  prefetch<T>(items: readonly T[], read: (item: T) => unknown): void
  limitGuessing(): void
}
