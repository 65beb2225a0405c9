/**
 * Starts the threads that read the feed ahead of an applier that is far behind. They decode records into a
 * read-ahead buffer of limited size, from which the applier takes them. They end when the applier has caught
 * up.
 */
import { MessageChannel } from 'node:worker_threads'
import type { ReaderThreadData } from '#service/replica/workers/reader.ts'
import { messageOf } from '#base/lib/fault.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import {
  interleaveReaders,
  type ReaderBatch,
  type ReaderAck,
  connectReader,
} from '#replica/sync/read-ahead/reader.ts'
import type { Reader, StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import { type RestartDeps, withRestarts } from '#replica/sync/read-ahead/restart-reader.ts'
import { openThread } from '#service/runtime/threads/worker.ts'

/**
 * The most reader threads. Two are enough: while they decode records, the applier needs only a quarter of a
 * CPU core, and while the applier writes state, they fill the read-ahead buffer.
 */
const READERS_MAX = 2
/**
 * The smallest share of the read-ahead buffer that justifies a thread, which is about the size of a thread's
 * heap.
 */
const READER_BYTES_MIN = 24_000_000
/**
 * Bounds on the size of V8's young generation. If it is too small, a frame's objects survive two minor
 * collections and then need a full one. A large one costs about twice its size, because dead array buffers
 * are freed only when it is collected.
 */
const YOUNG_MB = { min: 8, max: 48 }
/** The size of the read-ahead buffer, in bytes, for which a thread gets one MB of young generation. */
const READ_AHEAD_BYTES_PER_YOUNG_MB = 5_000_000
/**
 * The number of consecutive records that one thread reads before the next thread continues. They are a few MB
 * on a busy chain.
 */
const RUN_RECORDS = 128

/**
 * Returns a function that starts reader threads for a range of the feed, and restarts them if they stop
 * early.
 */
export function readerStarter(
  options: ReaderThreadData['options'],
  chainId: bigint,
  deps: Omit<RestartDeps, 'reason'>,
): StartReader {
  let reason: string | undefined
  const onFailure = (error: unknown): void => {
    reason = messageOf(error)
  }

  const startAll: StartReader = async (range, signal) => {
    const readers = Math.min(READERS_MAX, Math.max(1, Math.floor(range.aheadBytesMax / READER_BYTES_MIN)))
    const start = (index: number): Reader => {
      const share = { index, of: readers, runRecords: RUN_RECORDS }
      return startOne({ options, chainId, range: { ...range, share } }, onFailure, signal)
    }
    return interleaveReaders(
      Array.from({ length: readers }, (_, index) => start(index)),
      RUN_RECORDS,
    )
  }

  return withRestarts(startAll, { ...deps, reason: () => reason })
}

/** Starts one reader thread, and returns the reader that receives its records. */
function startOne(
  data: Omit<ReaderThreadData, 'box'>,
  onFailure: (error: unknown) => void,
  signal: AbortSignal,
): Reader {
  const youngMb = Math.floor(data.range.aheadBytesMax / READ_AHEAD_BYTES_PER_YOUNG_MB)
  const { port1, port2 } = new MessageChannel()
  const thread = openThread({
    name: 'reader',
    entry: new URL('./workers/reader.ts', import.meta.url),
    data: { ...data, box: port2 } satisfies ReaderThreadData,
    transfer: [port2],
    resourceLimits: { maxYoungGenerationSizeMb: Math.min(YOUNG_MB.max, Math.max(YOUNG_MB.min, youngMb)) },
  })
  void thread.stopped.catch(onFailure)

  const end = async (): Promise<void> => {
    port1.close()
    thread.kill()
    await thread.exited
  }
  // The reader ends when the thread exits. If a batch is still in transit then, it is dropped, and the
  // restarted reader reads its records again.
  return connectReader(createMailbox<ReaderAck, ReaderBatch>(port1), { ended: thread.exited, end }, signal)
}
