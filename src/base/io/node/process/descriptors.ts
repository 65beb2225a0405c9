/**
 * Pre-sizes the process's file descriptor table. Linux doubles the table when it is full, and in a
 * multi-threaded process then waits for an RCU grace period. That stalled `accept` for 7 to 19 ms at each
 * doubling.
 */
import { openFilesMax } from './usage.ts'

/** Part of the native addon (`crates/native/src/process.rs`). */
export interface DescriptorTable {
  reserveDescriptors(count: number): void
}

/**
 * The number of descriptors to reserve, which is above the default limit of 20,000 HTTP connections. Each
 * takes eight bytes of kernel memory.
 */
const RESERVED_MAX = 32_768

/**
 * Grows the descriptor table to 32,768 entries, or to the open-file limit, so that the stall happens once at
 * startup.
 */
export function reserveDescriptors(table: DescriptorTable): void {
  table.reserveDescriptors(Math.min(RESERVED_MAX, openFilesMax()))
}
