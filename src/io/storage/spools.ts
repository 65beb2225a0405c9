/**
 * Spools: temporary files for responses that are too large for memory. One thread writes a spool completely,
 * then another reads it once.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'

export interface Spools {
  /** Creates an empty spool that counts against this caller's quota, and returns its name. */
  create(client?: CallerKey): string
  /** Appends bytes synchronously. Returns false if the quota or the disk has no space for them. */
  append(name: string, bytes: Uint8Array): boolean
  /** Streams a spool, and deletes it when the stream ends, fails or is cancelled. */
  read(name: string): ByteStream
  drop(name: string): void
}
