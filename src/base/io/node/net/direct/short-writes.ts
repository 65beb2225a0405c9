/**
 * Batches short writes, for notifications to thousands of sockets. Their parts are concatenated in one buffer
 * that all sockets of the thread share. Half the cost of a notification is in the kernel, so
 * `batchShortWrites` collects the writes, and Drover's native addon (written in Rust) spreads their system
 * calls over several CPU cores.
 */
import { availableParallelism } from 'node:os'
import type { ByteParts } from '#base/lib/bytes.ts'
import type { DirectWriter } from './direct-write.ts'

/** The longest write that counts as short. */
const WRITE_BYTES_MAX = 16_384
/** The size of the shared buffer. */
const JOINED_BYTES_MAX = 1024 * 1024
const THREADS_MAX = Math.min(4, availableParallelism())
/**
 * The fewest writes that justify a thread. A flush waits for each thread, and a busy machine may take milliseconds to
 * start one.
 */
const WRITES_PER_THREAD_MIN = 100
/** The most bytes that one UTF-16 code unit takes in UTF-8. */
const UTF8_BYTES_PER_UNIT_MAX = 3

/** Part of the native addon (`crates/native/src/sockets.rs`). */
export interface BatchSender {
  /**
   * Performs the writes without blocking. Each is three numbers in `writes`: a file descriptor, and a start
   * and an end in `bytes`. Each start is then advanced by the bytes that the OS has accepted.
   */
  sendAll(bytes: Uint8Array, writes: Int32Array, threads: number): void
}

/** The write buffer of one socket, which takes over the bytes that a short write could not send. */
export interface ShortWriter {
  readonly direct: DirectWriter
  /**
   * True while a write of this writer waits in the batch. It must then call `flushShortWrites` before it
   * writes again.
   */
  isWaiting: boolean
  /** Receives the bytes that the OS did not accept. Must not cause another write. */
  queue(rest: Buffer): void
  /** Called after `queue`. */
  onQueued(): void
}

const joined = Buffer.allocUnsafeSlow(JOINED_BYTES_MAX)
let pending: { readonly writer: ShortWriter; readonly from: number; readonly to: number }[] = []
let usedBytes = 0
/** Defined while a batch is being collected. */
let sender: BatchSender | undefined

/**
 * Collects the short writes that `run` makes, and performs them by the time it returns. `run` must not end a
 * socket.
 */
export function batchShortWrites(batchSender: BatchSender, run: () => void): void {
  sender = batchSender
  try {
    run()
  } finally {
    while (pending.length > 0) flushShortWrites()
    sender = undefined
  }
}

/**
 * Writes the parts, or adds them to the current batch. Returns false, and writes nothing, if they are too
 * long.
 */
export function writeShort(parts: ByteParts, writer: ShortWriter): boolean {
  // Copy the parts to the shared buffer.
  const from = usedBytes
  let to = from
  for (const part of parts) {
    const isText = typeof part === 'string'
    const bytesMax = isText ? part.length * UTF8_BYTES_PER_UNIT_MAX : part.length
    if (to + bytesMax > from + WRITE_BYTES_MAX) return false
    if (!isText) joined.set(part, to)
    to += isText ? joined.write(part, to) : part.length
  }

  // Write at once if no batch is being collected, or if the addon cannot write to this socket.
  if (sender === undefined || !writer.direct.hasDescriptor) {
    const written = writer.direct.write(joined, from, to)
    if (queueRest(writer, from + written, to)) writer.onQueued()
    return true
  }

  writer.isWaiting = true
  pending.push({ writer, from, to })
  usedBytes = to
  if (usedBytes + WRITE_BYTES_MAX > JOINED_BYTES_MAX) flushShortWrites()
  return true
}

/** Performs the writes that the current batch has collected so far. */
export function flushShortWrites(): void {
  const all = pending
  pending = []
  usedBytes = 0

  const writes = new Int32Array(3 * all.length)
  all.forEach(({ writer, from, to }, i) => {
    writer.isWaiting = false
    writes[3 * i] = writer.direct.writableDescriptor()
    writes[3 * i + 1] = from
    writes[3 * i + 2] = to
  })
  sender?.sendAll(joined, writes, Math.min(THREADS_MAX, Math.floor(all.length / WRITES_PER_THREAD_MIN)))

  // Queue all unwritten bytes before calling any `onQueued`, which may cause a write that reuses the shared
  // buffer.
  const queued = all.filter(({ writer, to }, i) => queueRest(writer, writes[3 * i + 1] as number, to))
  for (const { writer } of queued) writer.onQueued()
}

/** Gives the writer a copy of the unwritten bytes between `from` and `to`. Returns false if there are none. */
function queueRest(writer: ShortWriter, from: number, to: number): boolean {
  if (from < to) writer.queue(Buffer.from(joined.subarray(from, to)))
  return from < to
}
