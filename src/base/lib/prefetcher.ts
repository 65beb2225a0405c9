/**
 * The part of a `PageCache` that loads uncached pages concurrently, declared here for code that must not
 * import I/O. base/io/storage/page-cache.ts documents the members.
 */
export interface Prefetcher {
  readonly isCold: boolean
  prefetch<T>(items: readonly T[], read: (item: T) => unknown): void
  limitGuessing(): void
}
