/**
 * Returns freed memory to the system. glibc keeps the pages of freed buffers, in one arena for each thread. After a
 * burst of long bodies that is hundreds of megabytes, and the memory guard counts them as used.
 */
import type { Clock } from '#io/clock.ts'

/** Part of the native addon (`crates/native/src/process.rs`). */
export interface Allocator {
  limitArenaBlocks(bytesMax: number): void
  trimArenas(): void
}

/** Above a frame or a block of mainnet, because a mapping of its own costs a page fault for each 4 KiB. */
const ARENA_BLOCK_BYTES_MAX = 4 * 1024 * 1024
/**
 * A trim took 14 ms when it returned 75 MiB. Another thread would not help: the trim holds the lock of this thread's
 * arena.
 */
const TRIM_EVERY_MS = 5_000

/** Runs until the signal is aborted. */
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
