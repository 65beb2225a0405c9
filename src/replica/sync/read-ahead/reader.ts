/**
 * Read-ahead for catch-up: a worker thread reads a range of the feed, decompresses and verifies frames, and
 * converts them to rows. That is half of the work, and leaves only the writing to the applier.
 *
 * The reader posts records in order, and pauses while the unconsumed bytes exceed a limit (backpressure). It
 * makes no decisions and keeps no state. If it fails, a new reader (restarted.ts) or the applier itself
 * continues after the last delivered record.
 */
import type { Compress } from '#io/compress.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import type { Mailbox } from '#io/mailbox.ts'
import { buffersOfRows, bytesOfRows } from '#store/rows/block-rows.ts'
import { type Reader, type ReadyRecord, readyRecord, type Stretch } from './ready-frame.ts'
import { readTo } from './read-to.ts'

/** Read size with several readers. Bytes past the end of a run belong to another reader and are wasted. */
const RUN_READ_BYTES = 1_000_000
/** Size of one message. It may be exceeded by one record. */
const MESSAGE_BYTES = 512 * 1024
/** Smaller arrays are copied, which costs less than transferring them. */
const HANDED_OVER_BYTES_MIN = 4_096

export interface ReaderNews {
  readonly records: readonly ReadyRecord[]
  /** The bytes that these records count against the limit. */
  readonly bytes: number
}
export interface ReaderOrder {
  /** The size of a message that the applier has consumed. */
  readonly takenBytes: number
}

/**
 * Reads `range` in the reader's thread and posts its records, with verified frames, to the applier. Returns
 * at the end of the range or when the signal is aborted.
 * @throws whatever the feed throws
 */
export async function readAhead(
  stretch: Stretch,
  parts: {
    readonly feed: RecordLog
    readonly compress: Compress
    readonly box: Mailbox<ReaderNews, ReaderOrder>
  },
  signal: AbortSignal,
): Promise<void> {
  const { share } = stretch
  const { feed, compress, box } = parts
  const aheadBytesMax = stretch.aheadBytesMax / (share?.of ?? 1)
  let aheadBytes = 0
  let wake: (() => void) | undefined
  box.onMessage(({ takenBytes }) => {
    aheadBytes -= takenBytes
    wake?.()
  })
  signal.addEventListener('abort', () => wake?.(), { once: true })
  const hasRoom = async (): Promise<void> => {
    while (aheadBytes >= aheadBytesMax && !signal.aborted) {
      const { promise, resolve } = Promise.withResolvers<void>()
      wake = resolve
      await promise
    }
  }
  for await (const records of recordsOf(feed, stretch, signal))
    for (const message of messagesOf(records, (record) => readyRecord(record, stretch, compress))) {
      await hasRoom()
      if (signal.aborted) return
      aheadBytes += message.bytes
      box.post(message, buffersIn(message))
    }
}

async function* recordsOf(
  feed: RecordLog,
  { from, end, share }: Stretch,
  signal: AbortSignal,
): AsyncGenerator<readonly LogRecord[]> {
  if (share === undefined) return yield* readTo(feed, from, end, signal)
  const { index, of, runRecords } = share
  for (let at = from + index * runRecords; at < end && !signal.aborted; at += of * runRecords)
    yield* readTo(feed, at, Math.min(end, at + runRecords), signal, RUN_READ_BYTES)
}

/**
 * Merges several readers of one range into one. They are read round-robin, `runRecords` records from each,
 * which restores feed order.
 */
export function inTurn(readers: readonly Reader[], runRecords: number): Reader {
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

function* messagesOf(
  records: readonly LogRecord[],
  ready: (record: LogRecord) => ReadyRecord,
): Generator<ReaderNews> {
  let gathered: ReadyRecord[] = []
  let bytes = 0
  for (const [i, record] of records.entries()) {
    // Copy the bytes: a batch from the feed shares one buffer, which would be cloned in full with each
    // record.
    const one = ready({ ...record, bytes: record.bytes.slice() })
    gathered.push(one)
    bytes += one.bytes.length + (one.frame?.kind === 'good' ? bytesOfRows(one.frame.rows) : 0)
    if (bytes < MESSAGE_BYTES && i < records.length - 1) continue
    yield { records: gathered, bytes }
    gathered = []
    bytes = 0
  }
}

function buffersIn({ records }: ReaderNews): ArrayBuffer[] {
  return records.flatMap(({ bytes, frame }) => [
    ...(bytes.length >= HANDED_OVER_BYTES_MIN ? [bytes.buffer as ArrayBuffer] : []),
    ...(frame?.kind === 'good' ? buffersOfRows(frame.rows) : []),
  ])
}

/**
 * Creates the applier's end of a reader thread, which acknowledges each message as it is consumed. It works
 * until the signal is aborted.
 *
 * @param ended settles when the thread sends no more messages
 * @param end stops the thread
 */
export function readerAt(
  box: Mailbox<ReaderOrder, ReaderNews>,
  { ended, end }: { readonly ended: Promise<void>; readonly end: () => Promise<void> },
  signal: AbortSignal,
): Reader {
  const waiting: ReaderNews[] = []
  let isOver = signal.aborted
  let wake: (() => void) | undefined
  box.onMessage((news) => {
    waiting.push(news)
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
      while (waiting.length === 0 && !isOver) {
        const { promise, resolve } = Promise.withResolvers<void>()
        wake = resolve
        await promise
      }
      const news = waiting.shift()
      if (news !== undefined) box.post({ takenBytes: news.bytes })
      return news?.records
    },
    close: end,
  }
}
