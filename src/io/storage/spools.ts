/** Files for answers that are too long for memory. One thread writes a spool whole, then another one reads it once. */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { ClientKey } from '#lib/fairness/room.ts'

export interface Spools {
  /** The name of a new, empty spool, which counts against the share of this client. */
  create(client?: ClientKey): string
  /** Blocks until the bytes are written. False where there is no room for them. */
  append(name: string, bytes: Uint8Array): boolean
  /** Drops the spool when the stream ends, breaks or is cancelled. */
  read(name: string): ByteStream
  drop(name: string): void
}
