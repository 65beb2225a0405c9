/**
 * Receives one streamed response over a link, with backpressure.
 *
 * The response arrives in pieces. Their bytes are held in pooled buffers and acknowledged once consumed, and
 * the sender stays at most one flow-control window ahead. A response that is never read is cancelled, because
 * it would otherwise stay in the sender's queue until the link closes.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { ChunkBuffer } from '#cluster/link/codec/response.ts'

/**
 * How long a streamed response may go without data or without a reader. It is long because a replica may wait
 * 20 s for a compute thread to produce the next part.
 */
export const STALL_TIMEOUT_MS = 30_000

export interface IncomingStream extends ByteStream {
  /** Copies the bytes of one piece. */
  push(bytes: Uint8Array, last: boolean): void
  /** Fails the stream. The reader first receives the bytes that have already arrived. */
  abort(reason: string): void
}

/**
 * Creates the receiving end of a streamed response.
 *
 * @param events `onConsumed` acknowledges bytes to the sender, and `onCancel` cancels the request there
 */
export function createIncomingStream(
  { chunks, clock }: { readonly chunks: BufferPool; readonly clock: Clock },
  events: { readonly onConsumed: (bytes: number) => void; readonly onCancel: () => void },
): IncomingStream {
  /** The bytes that have arrived and have not been read yet. */
  let received = new ChunkBuffer(chunks)
  /** The bytes that the last read has returned. They stay valid until the next read. */
  let current: ChunkBuffer | undefined
  let state: 'open' | 'complete' | 'broken' = 'open'
  /** Why the stream is broken. */
  let reason = ''
  /** The read that is waiting for bytes. */
  let reader: PromiseWithResolvers<ByteParts | undefined> | undefined

  const timeOut = (cause: string) => (): void => {
    events.onCancel()
    abort(cause)
  }
  /** Idle timeout. It runs until the first read, and afterwards while a reader is waiting. */
  let timeout = clock.after(STALL_TIMEOUT_MS, timeOut('streamed response was not read in time'))

  /** Hands all received bytes to the reader. */
  const take = (): ByteParts => {
    current = received
    received = new ChunkBuffer(chunks)
    return current.parts
  }

  /** Settles the waiting read, if there are bytes for it or the stream has ended. */
  const wakeReader = (): void => {
    if (reader === undefined) return

    const { resolve, reject } = reader
    if (received.length > 0) resolve(take())
    else if (state === 'complete') resolve(undefined)
    else if (state === 'broken') reject(new Fault('net/lost', reason))
    else return

    timeout.cancel()
    reader = undefined
  }

  const abort = (cause: string): void => {
    if (state !== 'open') return
    timeout.cancel()
    state = 'broken'
    reason = cause
    wakeReader()
  }

  const drop = (): void => {
    timeout.cancel()
    received.free()
    current?.free()
    current = undefined
  }

  return {
    push(bytes, last) {
      if (state !== 'open') return
      if (bytes.length > 0) received.add(bytes)
      if (last) {
        timeout.cancel()
        state = 'complete'
      }
      wakeReader()
    },
    abort,
    next() {
      timeout.cancel()

      // Free and acknowledge the bytes of the previous read.
      if (current !== undefined) {
        const { length } = current
        current.free()
        current = undefined
        if (state === 'open') events.onConsumed(length)
      }

      // Return the received bytes first, because they are valid even if the stream has broken since.
      if (received.length > 0) return take()
      if (state === 'complete') return undefined
      if (state === 'broken') throw new Fault('net/lost', reason)

      reader = Promise.withResolvers()
      timeout = clock.after(
        STALL_TIMEOUT_MS,
        timeOut('timed out waiting for the member to continue a streamed response'),
      )
      return reader.promise
    },
    cancel() {
      drop()
      if (state === 'open') events.onCancel()
      state = 'complete'
    },
  }
}
