/**
 * Spools: temporary files for responses that are too large for memory. One thread writes a spool completely,
 * then another reads it once.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { LimitTable } from '#base/lib/limit.ts'
import type { OptionTable } from '#base/lib/options.ts'

/** The handle of a spool, which can cross threads. It holds the checksums, so that a truncated file is noticed too. */
export interface Spool {
  readonly name: string
  length: number
  /** The CRC-32C of each page. */
  readonly checksums: number[]
}

/**
 * Creates, writes and reads spools. Every method that reads one throws Fault disk/failed if its file is
 * damaged.
 */
export interface Spools {
  /** The maximum size of one response. The code that writes a spool must enforce it. */
  readonly responseBytesMax: number
  /** Creates an empty spool that counts against this caller's quota. It does no I/O, so it cannot fail. */
  create(callerKey?: CallerKey): Spool
  /** Appends bytes synchronously. Returns false if the quota or the disk has no space for them. */
  append(spool: Spool, bytes: Uint8Array): boolean
  /** Like `append`, for a thread that must not wait for the disk. Await it before any other use of the spool. */
  write(spool: Spool, bytes: Uint8Array): Promise<boolean>
  /** Reads back some of the appended bytes synchronously. */
  readAt(spool: Spool, offset: number, length: number): Uint8Array
  /** Reads a whole spool, and keeps it. */
  readAll(spool: Spool): Promise<Uint8Array>
  truncate(spool: Spool, length: number): void
  /** Streams a spool, and deletes it when the stream ends, fails or is cancelled. */
  read(spool: Spool): ByteStream
  /** Deletes a spool. If the disk fails, the file stays until it expires or the process restarts. */
  drop(spool: Spool): void
}

export const responseSizeOptions = {
  responseBytesMax: {
    flag: 'max-response-size',
    type: 'bytes',
    default: '1GiB',
    min: 64 * 1024 * 1024,
    group: 'Limits',
    help: 'Maximum size of a trace or a simulation, and of a response from a node or an upstream',
    over: 'rejected with -32003; a block with such a witness is proven with `eth_getProof`',
  },
} as const satisfies OptionTable

export const spoolLimits = {
  spoolsBytesMax: {
    value: 4 * 1024 * 1024 * 1024,
    unit: 'bytes',
    what: 'total size of all spool files, or four times --max-response-size if that is more; one caller may use half',
    over: 'a further large response is rejected with -32005',
  },
  spoolTtlMs: {
    value: 600_000,
    unit: 'ms',
    what: 'time for a caller to read a spooled response',
    over: 'the next large response deletes the file, which aborts this one',
  },
} as const satisfies LimitTable
