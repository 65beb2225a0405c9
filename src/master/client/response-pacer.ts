/**
 * Keeps large responses to forwarded calls from delaying the master's work on new blocks, which shares their
 * thread. Parsing, translating and encoding a response takes about 10 ms for each MiB. A block needs dozens
 * of turns of the event loop, and without pacing each turn would wait for all the responses that have arrived
 * meanwhile.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'

/** The length from which a response is paced. A shorter response is handled on arrival. */
const LARGE_CHARACTERS = 1024 * 1024
/**
 * The pause after a response, as a multiple of the time to parse it. Encoding and garbage collection fall
 * into the pause, and take about 1.5 times as long as parsing. The thread is thus busy for 1 + 1.5 of every 1
 * + 4 units of time, and idle for the other half.
 */
const PAUSE_FACTOR = 4

/**
 * Calls `handle` when a response of this length may be processed, or never if the signal is aborted first.
 */
export type ResponsePacer = (characters: number, handle: () => void, signal: AbortSignal) => void

/**
 * Creates a pacer that handles one large response at a time. Its queue has no limit of its own, because the
 * master limits the memory of forwarded responses (forwarding/response-memory.ts).
 */
export function createResponsePacer(clock: Pick<Clock, 'nowMs' | 'after'>): ResponsePacer {
  const lock = new Semaphore(1)

  return (characters, handle, signal) => {
    if (characters < LARGE_CHARACTERS) return handle()

    void lock.acquire({ signal }).then((outcome) => {
      if (outcome !== 'acquired') return

      const startMs = clock.nowMs()
      handle()
      clock.after(PAUSE_FACTOR * (clock.nowMs() - startMs), () => lock.release())
    })
  }
}
