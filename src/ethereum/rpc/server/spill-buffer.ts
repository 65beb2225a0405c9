/** A buffer that spills to a spool file, so that only the end of a large response is in memory. */
import type { Spool, Spools } from '#base/io/storage/spools.ts'
import { release } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { retryFailure } from './retry-reasons.ts'

/**
 * The contents of a buffer, as data that can cross threads: `spooledBytes` in the spool, followed by `rest`.
 */
export interface SpillState {
  readonly spool: Spool | undefined
  readonly spooledBytes: number
  readonly rest: Uint8Array
}

interface SpillOptions {
  /** The store of spool files. If it is undefined, everything stays in memory. */
  readonly spools: Spools | undefined
  readonly callerKey: CallerKey
  /** The buffer spills instead of growing once it holds more than this. */
  readonly heldBytesMax: number
  /** Called with the total length as the buffer grows, and at its end. It throws above a limit. */
  readonly check?: (length: number) => void
}

/** Collects bytes in `out`. Its owner must call `finish` or `drop`, or the spool stays until it expires. */
export class SpillBuffer {
  /** A write throws an `RpcFailure` if the disk has no room. One write is never split between disk and memory. */
  readonly out = new JsonBytes(undefined, (bytes) => this.#spill(bytes, this.#options.heldBytesMax))
  readonly #options: SpillOptions
  #spool: Spool | undefined
  #spooledBytes = 0

  constructor(options: SpillOptions, resumed?: SpillState) {
    this.#options = options
    if (resumed === undefined) return

    this.#spool = resumed.spool && { ...resumed.spool, checksums: [...resumed.spool.checksums] }
    this.#truncateSpool(resumed.spooledBytes) // an attempt that has failed may have written more
    this.out.raw(resumed.rest)
  }

  get length(): number {
    return this.#spooledBytes + this.out.view().length
  }

  /** Returns a copy of the bytes of one earlier write. */
  readAt(offset: number, length: number): Uint8Array {
    const at = offset - this.#spooledBytes
    if (at >= 0) return this.out.view().slice(at, at + length)
    return (this.#options.spools as Spools).readAt(this.#spool as Spool, offset, length)
  }

  /** Discards everything after the first `length` bytes. */
  truncate(length: number): void {
    if (length < this.#spooledBytes) this.#truncateSpool(length)
    this.out.reset(length - this.#spooledBytes)
  }

  /**
   * Ends the writing, and returns the contents. If they include a spool, it holds all the bytes, and the
   * receiver must drop it.
   */
  finish(): SpillState {
    // If there is a spool, move the remaining bytes to it. Otherwise keep them in memory, whatever their size.
    const isSpilled = this.#spill(this.out.view(), this.#spool === undefined ? Infinity : 0)
    const rest = isSpilled ? new Uint8Array(0) : this.out.view()
    const state = { spool: this.#spool, spooledBytes: this.#spooledBytes, rest }

    if (isSpilled) release(new Uint8Array(this.out.view().buffer))
    this.#spool = undefined
    return state
  }

  /** Deletes the spool, unless the buffer is finished. */
  drop(): void {
    if (this.#spool !== undefined) this.#options.spools?.drop(this.#spool)
  }

  /** Appends the bytes to the spool if they are more than `heldBytesMax`, and returns whether it did. */
  #spill(bytes: Uint8Array, heldBytesMax: number): boolean {
    const { spools, callerKey, check } = this.#options
    check?.(this.length)
    if (spools === undefined || bytes.length <= heldBytesMax) return false

    this.#spool ??= spools.create(callerKey)
    if (!spools.append(this.#spool, bytes)) throw retryFailure('trace_disk')
    this.#spooledBytes += bytes.length
    return true
  }

  #truncateSpool(length: number): void {
    if (this.#spool !== undefined) this.#options.spools?.truncate(this.#spool, length)
    this.#spooledBytes = length
  }
}
