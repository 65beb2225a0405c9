/**
 * Delivers the records of a feed range to catch-up, in order and exactly once. They come from a read-ahead
 * thread while there is one, and after that are read on the applier's own thread.
 */
import { assert } from '#lib/assert.ts'
import type { Logger } from '#io/logger.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { Reader, ReadyRecord, Stretch } from './ready-frame.ts'
import { readTo } from './read-to.ts'

export class ReadyRecords {
  readonly #stretch: Stretch
  readonly #feed: RecordLog
  readonly #log: Logger
  readonly #signal: AbortSignal
  #reader: Reader | undefined
  #here: AsyncIterator<readonly ReadyRecord[]> | undefined
  #piece: readonly ReadyRecord[] = []
  #taken = 0
  #next: number

  constructor(
    stretch: Stretch,
    { feed, log, reader }: { feed: RecordLog; log: Logger; reader: Reader | undefined },
    signal: AbortSignal,
  ) {
    this.#stretch = stretch
    this.#feed = feed
    this.#log = log
    this.#reader = reader
    this.#signal = signal
    this.#next = stretch.from
  }

  /** Returns the position of the next record. */
  position(): number {
    return this.#next
  }

  /** Returns the next record if it is already buffered. */
  take(): ReadyRecord | undefined {
    const record = this.#piece[this.#taken]
    if (record === undefined) return undefined
    assert(record.position === this.#next, 'records arrive in order, exactly once')
    this.#taken++
    this.#next++
    return record
  }

  /** Waits for the next record. Returns undefined after the last one, or if the signal is aborted. */
  async wait(): Promise<ReadyRecord | undefined> {
    while (this.#taken === this.#piece.length) {
      if (this.#signal.aborted || this.#next >= this.#stretch.end) return undefined
      const piece = await this.#more()
      if (piece === undefined) return undefined
      this.#piece = piece
      this.#taken = 0
    }
    return this.take()
  }

  async close(): Promise<void> {
    await this.#reader?.close()
    await this.#here?.return?.()
  }

  async #more(): Promise<readonly ReadyRecord[] | undefined> {
    if (this.#reader !== undefined) {
      const piece = await this.#reader.next()
      if (piece !== undefined || this.#signal.aborted) return piece
      this.#log.warn('read-ahead thread stopped: continuing catch-up without reader threads', {
        position: this.#next,
      })
      await this.#reader.close()
      this.#reader = undefined
    }
    this.#here ??= readTo(this.#feed, this.#next, this.#stretch.end, this.#signal)
    const { done, value } = await this.#here.next()
    return done === true ? undefined : value
  }
}
