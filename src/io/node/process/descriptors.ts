/**
 * Makes room for connections before they come. Linux doubles a process's table of file descriptors when it is full.
 * With several threads it then waits for an RCU grace period, so `accept` stalled for 7 to 19 ms at each doubling.
 */
import { openFilesMax } from './use.ts'

/** Part of the native addon (`crates/native/src/process.rs`). */
export interface DescriptorTable {
  reserveDescriptors(count: number): void
}

/** Above the default limit of connections. An entry takes eight bytes of the kernel's memory. */
const RESERVED_MAX = 32_768

/** Stalls once, at the start. */
export function reserveDescriptors(table: DescriptorTable): void {
  table.reserveDescriptors(Math.min(RESERVED_MAX, openFilesMax()))
}
