/**
 * Recognizes sectors that the disk cannot read. They count as damage, and are repaired like a wrong checksum.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Disk } from './disk.ts'

/**
 * Returns true if the error is an I/O error (EIO) of a read. An I/O error of a write or a sync does not count
 * as damage.
 */
export function isUnreadable(error: unknown): error is Fault {
  if (!(error instanceof Fault)) return false
  const { code, syscall } = (error.cause ?? {}) as { readonly code?: string; readonly syscall?: string }
  return code === 'EIO' && syscall === 'read'
}

/**
 * Reads a small file like `Disk.readAll`. If it is unreadable, returns one zero byte, which fails any
 * checksum.
 */
export function readOrDamaged(disk: Disk, name: string): Promise<Uint8Array | undefined> {
  return disk
    .readAll(name)
    .catch((error: unknown) => (isUnreadable(error) ? Uint8Array.of(0) : Promise.reject(error)))
}
