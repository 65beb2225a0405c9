/**
 * Reads stored logs, which are keyed by `block 4 ‖ log index 4 ‖ part 2`, with sizes in bytes. A long log is
 * split over several rows, its *parts*. A query examines many logs and returns few, so every log is read into
 * the same buffer and its fields are exposed as offsets instead of being decoded.
 */
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { assertStored } from '#base/lib/assert.ts'
import { copyOf, release } from '#base/lib/bytes.ts'
import type { ReadTx, Row } from '#base/io/storage/key-value.ts'
import { getU32, putU32, u32 } from '#store/codec/bytes.ts'
import { LOG_ADDRESS_AT, LOG_FIXED_BYTES } from '#store/codec/receipt.ts'
import { PART_BYTES } from '#store/parts.ts'
import type { StoredLog } from '#store/store-view.ts'

type Seeks = Pick<ReadTx, 'seek' | 'next'>

/** A log this close after the previous one is reached by advancing the cursor, not by a new seek. */
const NEAR_LOGS = 8
const TOPIC_BYTES = 32

/** A reusable buffer that holds one stored log at a time. */
export class LogRow implements StoredLog {
  /**
   * The log's row. It is allocated on first use, because every view has a `LogRow` but few of them read logs.
   */
  bytes = new Uint8Array()
  dataTo = 0
  logIndex = 0
  readonly addressAt = LOG_ADDRESS_AT
  readonly topicsAt = LOG_FIXED_BYTES

  get transactionIndex(): number {
    return getU32(this.bytes, 1)
  }

  get topicCount(): number {
    return this.bytes[0] as number
  }

  get dataAt(): number {
    return LOG_FIXED_BYTES + TOPIC_BYTES * this.topicCount
  }

  /** Loads a log, given its first row, on which the cursor must be positioned. */
  read(tx: Seeks, first: Row, logIndex: number): void {
    this.logIndex = logIndex
    this.dataTo = 0

    for (let part = first.value; ;) {
      this.#append(part)
      if (part.length < PART_BYTES) break
      const more = tx.next('logs')
      assertStored(more !== undefined, 'all parts of a log must be stored')
      part = more.value
    }

    assertStored(this.dataAt <= this.dataTo, 'a log row must not be shorter than its layout')
  }

  /** Releases the buffer if it is oversized. Call this after the log has been read. */
  free(): void {
    if (this.bytes.length > PART_BYTES) release(this.bytes)
  }

  #append(part: Uint8Array): void {
    const from = this.dataTo
    this.dataTo += part.length
    if (this.dataTo > this.bytes.length) {
      const wider = new Uint8Array(Math.max(PART_BYTES, this.dataTo, 2 * this.bytes.length))
      wider.set(this.bytes.subarray(0, from))
      this.free()
      this.bytes = wider
    }
    this.bytes.set(part, from)
  }
}

/**
 * Calls `visit` for each log of the block in order until it returns false. `visit` must not seek logs in
 * `tx`.
 */
export function visitLogs(
  tx: Seeks,
  number: number,
  visit: (log: StoredLog) => boolean,
  row = new LogRow(),
  firstIndex = 0,
): void {
  let found = firstIndex === 0 ? tx.seek('logs', u32(number)) : seekLog(tx, number, firstIndex)
  for (let logIndex = firstIndex; found !== undefined && getU32(found.key, 0) === number; logIndex++) {
    row.read(tx, found, logIndex)
    if (!visit(row)) return
    found = tx.next('logs')
  }
}

/**
 * Like {@link visitLogs}, for the logs with the given ascending indexes, or for all logs if that is `any`.
 * Returns false if `visit` stopped early.
 */
export function visitSomeLogs(
  tx: Seeks,
  { number, indexes }: { readonly number: number; readonly indexes: readonly number[] | 'any' },
  visit: (log: StoredLog) => boolean,
  row = new LogRow(),
): boolean {
  let shouldContinue = true
  if (indexes === 'any') {
    const visitAndRecord = (log: StoredLog): boolean => {
      shouldContinue = visit(log)
      return shouldContinue
    }
    visitLogs(tx, number, visitAndRecord, row)
    return shouldContinue
  }

  // The first log always needs a seek, so start with a previous index that is too far away.
  let previous = -NEAR_LOGS
  for (let at = 0; at < indexes.length && shouldContinue; at++) {
    const logIndex = indexes[at] as number
    const found = logIndex - previous < NEAR_LOGS ? nextLog(tx, logIndex) : seekLog(tx, number, logIndex)
    row.read(tx, found, logIndex)
    shouldContinue = visit(row)
    previous = logIndex
  }
  return shouldContinue
}

/** Copies a stored log into a `Log` that stays valid after the visitor returns. */
export function copyLog({ bytes, addressAt, topicsAt, topicCount, dataAt, dataTo }: StoredLog): Log {
  const topics: Uint8Array[] = []
  for (let i = 0; i < topicCount; i++) topics.push(copyOf(bytes, topicsAt + TOPIC_BYTES * i, TOPIC_BYTES))
  return {
    address: copyOf(bytes, addressAt, topicsAt - addressAt),
    topics,
    data: copyOf(bytes, dataAt, dataTo - dataAt),
  }
}

/** Positions the cursor on the first row of a log, and returns that row. */
function seekLog(tx: Seeks, number: number, logIndex: number): Row {
  const key = new Uint8Array(10)
  putU32(key, 0, number)
  putU32(key, 4, logIndex)
  const row = tx.seek('logs', key)
  assertStored(row !== undefined && getU32(row.key, 4) === logIndex, 'an indexed log must be stored')
  return row
}

/** Advances the cursor to the first row of a later log in the current block. */
function nextLog(tx: Seeks, logIndex: number): Row {
  for (;;) {
    const row = tx.next('logs')
    assertStored(row !== undefined && getU32(row.key, 4) <= logIndex, 'an indexed log must be stored')
    if (getU32(row.key, 4) === logIndex) return row
  }
}
