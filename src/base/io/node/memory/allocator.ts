/**
 * Returns freed memory to the operating system. glibc keeps the pages of freed buffers in one arena per
 * thread. After a burst of large bodies that amounts to hundreds of megabytes. They still count as used, so
 * the process could delay requests for lack of memory.
 */
import type { Clock } from '#base/io/clock.ts'

/** Part of the native addon (`crates/native/src/process.rs`). */
export interface Allocator {
  limitArenaBlocks(bytesMax: number): void
  trimArenas(): void
}

/**
 * The largest allocation that is served from an arena. It is larger than a mainnet frame or block, because a
 * separate mapping costs a page fault for every 4 KiB.
 */
const ARENA_BLOCK_BYTES_MAX = 4 * 1024 * 1024
/**
 * The interval between trims. A trim took 14 ms when it returned 75 MiB. Running it on another thread would
 * not help, because the trim holds the lock of this thread's arena.
 */
const TRIM_EVERY_MS = 5_000

/**
 * Makes glibc map each allocation above `ARENA_BLOCK_BYTES_MAX` separately, so that freeing it returns it at
 * once. Then returns the free pages of all arenas every 5 s, until the signal is aborted.
 */
export async function returnFreedMemory(
  { allocator, clock }: { readonly allocator: Allocator; readonly clock: Pick<Clock, 'sleep'> },
  signal: AbortSignal,
): Promise<void> {
  allocator.limitArenaBlocks(ARENA_BLOCK_BYTES_MAX)
  for (;;) {
    await clock.sleep(TRIM_EVERY_MS, signal)
    allocator.trimArenas()
  }
}
