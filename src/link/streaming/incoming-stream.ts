/**
 * Receives one streamed response over a link, with backpressure.
 *
 * The bytes are held in pooled chunks and acknowledged once consumed, and the sender stays at most one window
 * ahead. A response that is never read is cancelled, because it would otherwise stay in the sender's outbox
 * until the link closes.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { Parts } from '#lib/bytes.ts'
import type { Chunks } from '#lib/chunks.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { Kept } from '#link/codec/response.ts'

/** How long a streamed response may lack data or a reader. A page may wait 20 s for a compute thread. */
export const STALL_TIMEOUT_MS = 30_000

export interface IncomingStream extends ByteStream {
  /** Copies the bytes of one piece. */
  push(bytes: Uint8Array, last: boolean): void
  /** Fails the stream. The reader first receives the bytes that have already arrived. */
  breakOff(why: string): void
}

export function createIncomingStream(
  { chunks, clock }: { readonly chunks: Chunks; readonly clock: Clock },
  events: { readonly taken: (bytes: number) => void; readonly cancelled: () => void },
): IncomingStream {
  let came = new Kept(chunks)
  let inHand: Kept | undefined
  let state: 'open' | 'whole' | 'broken' = 'open'
  let why = ''
  let reader: PromiseWithResolvers<Parts | undefined> | undefined
  const giveUp = (cause: string) => (): void => {
    events.cancelled()
    breakOff(cause)
  }
  /** Idle timeout. It runs until the first read, and afterwards while a reader is waiting. */
  let pause = clock.after(STALL_TIMEOUT_MS, giveUp('streamed response was not read in time'))

  const take = (): Parts => {
    inHand = came
    came = new Kept(chunks)
    return inHand.parts
  }
  const tell = (): void => {
    if (reader === undefined) return
    const { resolve, reject } = reader
    if (came.length > 0) resolve(take())
    else if (state === 'whole') resolve(undefined)
    else if (state === 'broken') reject(new Fault('net/lost', why))
    else return
    pause.cancel()
    reader = undefined
  }
  const breakOff = (cause: string): void => {
    if (state !== 'open') return
    pause.cancel()
    state = 'broken'
    why = cause
    tell()
  }
  const drop = (): void => {
    pause.cancel()
    came.free()
    inHand?.free()
    inHand = undefined
  }
  return {
    push(bytes, last) {
      if (state !== 'open') return
      came.add(bytes)
      if (last) {
        pause.cancel()
        state = 'whole'
      }
      tell()
    },
    breakOff,
    next() {
      pause.cancel()
      if (inHand !== undefined) {
        const { length } = inHand
        inHand.free()
        inHand = undefined
        if (state === 'open') events.taken(length)
      }
      // Bytes that arrived before the stream broke are still valid.
      if (came.length > 0) return take()
      if (state === 'whole') return undefined
      if (state === 'broken') throw new Fault('net/lost', why)
      reader = Promise.withResolvers()
      pause = clock.after(
        STALL_TIMEOUT_MS,
        giveUp('timed out waiting for the replica to continue a streamed response'),
      )
      return reader.promise
    },
    cancel() {
      drop()
      if (state === 'open') events.cancelled()
      state = 'whole'
    },
  }
}
