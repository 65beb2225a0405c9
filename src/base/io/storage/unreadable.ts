/** A sector that the disk cannot read is damage, and is repaired like a wrong checksum. */
import { Fault } from '#base/lib/fault.ts'
import type { Disk } from './disk.ts'

/** Checks for an I/O error of a read. One of a write or a sync is not damage. */
export function isUnreadable(error: unknown): error is Fault {
  if (!(error instanceof Fault)) return false
  const { code, syscall } = (error.cause ?? {}) as { readonly code?: string; readonly syscall?: string }
  return code === 'EIO' && syscall === 'read'
}

/** Reads a small file like `Disk.readAll`. An unreadable one yields content that passes no checksum. */
export function readOrDamaged(disk: Disk, name: string): Promise<Uint8Array | undefined> {
  return disk
    .readAll(name)
    .catch((error: unknown) => (isUnreadable(error) ? Uint8Array.of(0) : Promise.reject(error)))
}
