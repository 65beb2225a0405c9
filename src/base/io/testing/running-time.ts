/** A sleep that tolerates process pauses, for tests whose client and server share one process. */
import { setTimeout as sleep } from 'node:timers/promises'

const STEPS = 10

/**
 * Waits in short steps. After a pause of the process, a single timer would fire before the sockets are read.
 * Here a pause uses up only one step, and the event loop turns between the steps.
 */
export async function runFor(durationMs: number): Promise<void> {
  for (let step = 0; step < STEPS; step++) await sleep(durationMs / STEPS)
}
