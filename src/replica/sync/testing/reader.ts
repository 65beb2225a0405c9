/**
 * A test double for the threads (*readers*) that read the feed ahead of an applier that is catching up. It runs
 * on the applier's own thread, and can be made to die. Messages are cloned and transferred as they are
 * between threads.
 */
import type { Mailbox } from '#base/io/mailbox.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import {
  interleaveReaders,
  readAhead,
  type ReaderBatch,
  type ReaderAck,
  connectReader,
} from '#replica/sync/read-ahead/reader.ts'
import type { Reader, StartReader, FeedRange } from '#replica/sync/read-ahead/prepared-frame.ts'
import { stored } from './feed.ts'

/**
 * The number of consecutive records that one reader takes in its turn. It is small, so that the readers
 * alternate often.
 */
const RUN_RECORDS = 3

export interface ReaderFaults {
  /** The reader dies after sending this many messages. */
  readonly messagesMax?: number
  readonly aheadBytesMax?: number
  /** The number of readers that share the work. */
  readonly readers?: number
}

export function inProcessReader(
  feed: RecordLog,
  { messagesMax = Number.POSITIVE_INFINITY, aheadBytesMax = 1, readers = 1 }: ReaderFaults = {},
): StartReader {
  const start = (range: FeedRange, signal: AbortSignal): Reader => {
    const stop = new AbortController()
    let left = messagesMax
    const [box, acks] = mailboxPair<ReaderBatch, ReaderAck>(() => {
      if (left === 0) stop.abort()
      return left-- > 0
    })

    const running = readAhead(range, { feed, compress: stored, box }, AbortSignal.any([signal, stop.signal]))
    const end = async (): Promise<void> => {
      stop.abort()
      await running
    }
    return connectReader(acks, { ended: running, end }, signal)
  }

  return async (range, signal) =>
    interleaveReaders(
      Array.from({ length: readers }, (_, index) =>
        start(
          {
            ...range,
            aheadBytesMax: readers * aheadBytesMax,
            share: { index, of: readers, runRecords: RUN_RECORDS },
          },
          signal,
        ),
      ),
      RUN_RECORDS,
    )
}

/**
 * Creates two connected mailboxes.
 * @param mayPass decides whether each message from the first mailbox is delivered
 */
function mailboxPair<A, B>(mayPass: () => boolean): [Mailbox<A, B>, Mailbox<B, A>] {
  const handlers: [(message: B) => void, (message: A) => void] = [() => {}, () => {}]
  const send = <T>(message: T, transfer: readonly object[] | undefined, to: (copy: T) => void): void => {
    const copy = structuredClone(message, { transfer: [...(transfer ?? [])] as ArrayBuffer[] })
    void Promise.resolve().then(() => to(copy))
  }

  return [
    {
      post: (message, transfer) => {
        if (mayPass()) send(message, transfer, (copy: A) => handlers[1](copy))
      },
      onMessage: (handler) => (handlers[0] = handler),
    },
    {
      post: (message, transfer) => send(message, transfer, (copy: B) => handlers[0](copy)),
      onMessage: (handler) => (handlers[1] = handler),
    },
  ]
}
