/**
 * Read-ahead for a store that is catching up from far behind. A worker thread, the *reader*, reads a range of
 * the feed, decompresses and verifies frames, and converts them to rows. That is half of the work, and leaves
 * only the writing to the applier. Several readers can share a range, by taking turns at *runs* of
 * consecutive records.
 *
 * The reader posts records in order, and pauses while the unconsumed bytes exceed a limit (backpressure). It
 * makes no decisions and keeps no state. If it fails, a new reader (restart-reader.ts) or the applier itself
 * continues after the last delivered record.
 */
import type { Compressor } from '#base/io/compress.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import type { Mailbox } from '#base/io/mailbox.ts'
import { buffersOfRows, bytesOfRows } from '#store/rows/block-rows.ts'
import { type Reader, type PreparedRecord, prepareRecord, type FeedRange } from './prepared-frame.ts'
import { readRange } from '#base/io/record-log/read-range.ts'

/**
 * The size of one read when several readers share a range. It is small, because any records past the end of a
 * run belong to another reader and are wasted.
 */
const RUN_READ_BYTES = 1_000_000
/** Size of one message. It may be exceeded by one record. */
const MESSAGE_BYTES = 512 * 1024
/** The smallest array that is transferred between threads. Copying a smaller one costs less. */
const TRANSFER_BYTES_MIN = 4_096

/** A message from a reader thread to the applier. */
export interface ReaderBatch {
  readonly records: readonly PreparedRecord[]
  /** The size of these records and their rows, which counts against the limit on unconsumed bytes. */
  readonly bytes: number
}

/** A message from the applier to a reader thread. */
export interface ReaderAck {
  /** The size of a message that the applier has consumed. */
  readonly consumedBytes: number
}

/**
 * Reads `range` in the reader's thread and posts its records, with verified frames, to the applier. Returns
 * at the end of the range or when the signal is aborted.
 * @throws whatever the feed throws
 */
export async function readAhead(
  range: FeedRange,
  parts: {
    readonly feed: RecordLog
    readonly compress: Compressor
    readonly box: Mailbox<ReaderBatch, ReaderAck>
  },
  signal: AbortSignal,
): Promise<void> {
  const { share } = range
  const { feed, compress, box } = parts

  // Count the bytes that the applier has not acknowledged yet, and wait while they exceed this reader's
  // limit.
  const aheadBytesMax = range.aheadBytesMax / (share?.of ?? 1)
  let aheadBytes = 0
  let wake: (() => void) | undefined
  box.onMessage(({ consumedBytes }) => {
    aheadBytes -= consumedBytes
    wake?.()
  })
  signal.addEventListener('abort', () => wake?.(), { once: true })
  const waitForCapacity = async (): Promise<void> => {
    while (aheadBytes >= aheadBytesMax && !signal.aborted) {
      const { promise, resolve } = Promise.withResolvers<void>()
      wake = resolve
      await promise
    }
  }

  for await (const records of recordsOf(feed, range, signal))
    for (const message of messagesOf(records, (record) => prepareRecord(record, range, compress))) {
      await waitForCapacity()
      if (signal.aborted) return
      aheadBytes += message.bytes
      box.post(message, buffersIn(message))
    }
}

/** Reads the records of a range, or only this reader's runs of it if the range is shared. */
async function* recordsOf(
  feed: RecordLog,
  { from, end, share }: FeedRange,
  signal: AbortSignal,
): AsyncGenerator<readonly LogRecord[]> {
  if (share === undefined) return yield* readRange(feed, from, end, signal)

  const { index, of, runRecords } = share
  for (let at = from + index * runRecords; at < end && !signal.aborted; at += of * runRecords)
    yield* readRange(feed, at, Math.min(end, at + runRecords), signal, RUN_READ_BYTES)
}

/**
 * Merges several readers of one range into one. They are read round-robin, `runRecords` records from each,
 * which restores feed order.
 */
export function interleaveReaders(readers: readonly Reader[], runRecords: number): Reader {
  let taken = 0
  return {
    async next() {
      const records = await readers[Math.floor(taken / runRecords) % readers.length]?.next()
      taken += records?.length ?? 0
      return records
    },
    async close() {
      await Promise.all(readers.map((reader) => reader.close()))
    },
  }
}

/** Prepares records, and groups them into messages of about `MESSAGE_BYTES`. */
function* messagesOf(
  records: readonly LogRecord[],
  prepare: (record: LogRecord) => PreparedRecord,
): Generator<ReaderBatch> {
  let gathered: PreparedRecord[] = []
  let bytes = 0
  for (const [i, record] of records.entries()) {
    // Copy the bytes: a batch from the feed shares one buffer, which would be cloned in full with each
    // record.
    const one = prepare({ ...record, bytes: record.bytes.slice() })
    gathered.push(one)
    bytes += one.bytes.length + (one.frame?.kind === 'good' ? bytesOfRows(one.frame.rows) : 0)
    if (bytes < MESSAGE_BYTES && i < records.length - 1) continue

    yield { records: gathered, bytes }
    gathered = []
    bytes = 0
  }
}

/** Lists the buffers of a message that are transferred instead of copied. */
function buffersIn({ records }: ReaderBatch): ArrayBuffer[] {
  const buffers: ArrayBuffer[] = []
  for (const { bytes, frame } of records) {
    if (bytes.length >= TRANSFER_BYTES_MIN) buffers.push(bytes.buffer as ArrayBuffer)
    if (frame?.kind === 'good') buffers.push(...buffersOfRows(frame.rows))
  }
  return buffers
}

/**
 * Creates the applier's end of a reader thread, which acknowledges each message as it is consumed. It works
 * until the signal is aborted.
 *
 * @param ended settles when the thread sends no more messages
 * @param end stops the thread
 */
export function connectReader(
  box: Mailbox<ReaderAck, ReaderBatch>,
  { ended, end }: { readonly ended: Promise<void>; readonly end: () => Promise<void> },
  signal: AbortSignal,
): Reader {
  const queue: ReaderBatch[] = []
  let isOver = signal.aborted
  let wake: (() => void) | undefined
  box.onMessage((batch) => {
    queue.push(batch)
    wake?.()
  })

  const over = (): void => {
    isOver = true
    wake?.()
  }
  void ended.then(over, over)
  signal.addEventListener('abort', over, { once: true })

  return {
    async next() {
      while (queue.length === 0 && !isOver) {
        const { promise, resolve } = Promise.withResolvers<void>()
        wake = resolve
        await promise
      }

      const batch = queue.shift()
      if (batch !== undefined) box.post({ consumedBytes: batch.bytes })
      return batch?.records
    },
    close: end,
  }
}
