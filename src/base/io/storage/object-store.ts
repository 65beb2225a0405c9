/**
 * An object store in the style of S3: whole files addressed by a `folder/file` name. All methods throw Fault
 * snapshot/storage on failure.
 */
import { Fault } from '#base/lib/fault.ts'
import type { SpaceClaim } from './disk-floor.ts'

export interface ObjectStore {
  /** The store's address without credentials, for messages. */
  readonly address: string
  /** Reserves disk space for objects that are yet to be written. Present only if they are on a local disk. */
  readonly space?: SpaceClaim
  list(folder: string): Promise<readonly ObjectInfo[]>
  /**
   * Reads an object, or returns undefined if it does not exist. The caller owns the bytes.
   * @throws Fault snapshot/damaged, with the detail `isArchived`, for a chunk that must be restored from an archive first
   */
  get(name: string): Promise<Uint8Array | undefined>
  /** Writes an object atomically and durably, replacing any object of that name. */
  put(name: string, bytes: Uint8Array): Promise<void>
  /** Deletes an object. Succeeds if it does not exist. */
  remove(name: string): Promise<void>
  /**
   * Reports an object that is unreadable or does not match its hash. Present only if this process can replace
   * a damaged object.
   */
  reportDamage?(name: string): void
  /**
   * Finds settings of the storage that lose objects, or keep deleted ones. With `write`, it may write and delete
   * an object of its own. Present only for a bucket.
   */
  audit?(access: 'read' | 'write'): Promise<readonly StorageWarning[]>
}

export interface StorageWarning {
  readonly text: string
  readonly remedy: string
}

export interface ObjectInfo {
  /** The object's name without the folder. */
  readonly file: string
  readonly bytes: number
  /** The modification time in Unix milliseconds, by the storage's own clock. */
  readonly writtenAtMs: number
  /** Set if the object is in a storage class from which it cannot be read. */
  readonly isArchived?: true
}

/** Synchronous reads of objects on this machine. An object that cannot be read counts as absent. */
export interface ObjectFiles {
  /**
   * Reads part of an object into `into`, and returns the number of bytes that were read.
   *
   * @throws WOULD_BLOCK during a trial, if the bytes are not in memory and the read would wait for the disk
   */
  read(name: string, offset: number, into: Uint8Array): number
  readAll(name: string): Uint8Array | undefined
}

/** Checks whether an error means that snapshots cannot be read now, so that a member must do without them or wait. */
export function isSnapshotUnreadable(error: unknown): error is Fault {
  return error instanceof Fault && /^snapshot\/(storage|damaged|schema)$/.test(error.code)
}
