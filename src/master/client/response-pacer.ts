/**
 * Keeps large responses to forwarded calls from starving the follower, which shares their thread. Parsing, translating
 * and encoding a response takes about 10 ms for each MiB. A block needs dozens of turns of the event loop, and without
 * pacing each turn would wait for all the responses that have arrived meanwhile.
 */
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'

/** The length from which a response is paced. A shorter response is handled on arrival. */
const LARGE_CHARACTERS = 1024 * 1024
/**
 * The pause after a response, as a multiple of the time to parse it. Encoding and garbage collection fall into the
 * pause and take about 1.5 times as long as parsing, which leaves the thread idle half of the time.
 */
const PAUSE_FACTOR = 4

/**
 * Calls `handle` when a response of this length may be processed, or never if the signal is aborted first.
 */
export type ResponsePacer = (characters: number, handle: () => void, signal: AbortSignal) => void

/** Creates a pacer that handles one large response at a time. The budget for responses bounds how many wait. */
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
