/**
 * Delivers the records of a feed range to a store that is catching up, in order and exactly once. They come
 * from a thread that reads and verifies them ahead of the applier, for as long as there is one. After that,
 * they are read on the applier's own thread.
 */
import { assert } from '#base/lib/assert.ts'
import type { Logger } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Reader, PreparedRecord, FeedRange } from './prepared-frame.ts'
import { readRange } from '#base/io/record-log/read-range.ts'

export class RecordStream {
  readonly #range: FeedRange
  readonly #feed: RecordLog
  readonly #log: Logger
  readonly #signal: AbortSignal

  #reader: Reader | undefined
  #localReader: AsyncIterator<readonly PreparedRecord[]> | undefined

  #batch: readonly PreparedRecord[] = []
  /** How many records of `#batch` have been delivered. */
  #taken = 0
  /** The position of the next record. */
  #next: number

  constructor(
    range: FeedRange,
    { feed, log, reader }: { feed: RecordLog; log: Logger; reader: Reader | undefined },
    signal: AbortSignal,
  ) {
    this.#range = range
    this.#feed = feed
    this.#log = log
    this.#reader = reader
    this.#signal = signal
    this.#next = range.from
  }

  /** Returns the position of the next record. */
  position(): number {
    return this.#next
  }

  /** Returns the next record if it is already buffered. */
  take(): PreparedRecord | undefined {
    const record = this.#batch[this.#taken]
    if (record === undefined) return undefined

    assert(record.position === this.#next, 'records arrive in order, exactly once')
    this.#taken++
    this.#next++
    return record
  }

  /** Waits for the next record. Returns undefined after the last one, or if the signal is aborted. */
  async wait(): Promise<PreparedRecord | undefined> {
    while (this.#taken === this.#batch.length) {
      if (this.#signal.aborted || this.#next >= this.#range.end) return undefined
      const batch = await this.#nextBatch()
      if (batch === undefined) return undefined
      this.#batch = batch
      this.#taken = 0
    }
    return this.take()
  }

  async close(): Promise<void> {
    await this.#reader?.close()
    await this.#localReader?.return?.()
  }

  /** Returns the next records from the read-ahead thread or, once that has stopped, from the feed itself. */
  async #nextBatch(): Promise<readonly PreparedRecord[] | undefined> {
    if (this.#reader !== undefined) {
      const batch = await this.#reader.next()
      if (batch !== undefined || this.#signal.aborted) return batch

      this.#log.warn('read-ahead thread stopped: continuing catch-up without reader threads', {
        position: this.#next,
      })
      await this.#reader.close()
      this.#reader = undefined
    }

    this.#localReader ??= readRange(this.#feed, this.#next, this.#range.end, this.#signal)
    const { done, value } = await this.#localReader.next()
    return done === true ? undefined : value
  }
}
