/**
 * File access within one directory, for append-only logs and small files. The implementation for tests that
 * simulate a cluster loses unsynced writes in a crash.
 */
export interface Disk {
  /** Returns the file names, sorted. */
  list(): Promise<readonly string[]>
  /** Opens a file for reading and appending. Creates it if it does not exist. */
  open(name: string): Promise<DiskFile>
  /**
   * Reads `length` bytes at `offset` of a file without keeping it open. Returns fewer only at the end of the
   * file, and fails if the file does not exist. `uncached` bypasses the page cache, which would hide damage
   * on the disk from a check.
   */
  read(name: string, offset: number, length: number, mode?: 'uncached'): Promise<Uint8Array>
  remove(name: string): Promise<void>
  /**
   * Replaces a small file atomically and durably: write a temporary file, sync, rename, sync the directory.
   */
  replace(name: string, bytes: Uint8Array): Promise<void>
  /** Reads a small file, bypassing the page cache. Returns undefined if it does not exist. */
  readAll(name: string): Promise<Uint8Array | undefined>
  /** Makes file creations and removals durable. */
  syncDirectory(): Promise<void>
}

export interface DiskFile {
  size(): Promise<number>
  /** Reads `length` bytes at `offset`. Returns fewer only at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>
  /**
   * Writes all of `parts` at `offset`, which is at most the current end.
   *
   * @throws Fault disk/full
   */
  write(offset: number, parts: readonly Uint8Array[]): Promise<void>
  sync(): Promise<void>
  truncate(size: number): Promise<void>
  close(): Promise<void>
}
