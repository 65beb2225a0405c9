/** Entry file of a process that scrubs one store at full speed, to show whether that crashes it (../crash-loop.ts). */
import { setImmediate } from 'node:timers/promises'
import { Fault } from '#lib/fault.ts'
import { exitWhenIdle, raiseSignal } from '#runtime/exit.ts'
import { scanStoreAt, scrub } from '#service/repair/scrub.ts'

// It holds the store's lock, which the parent's successor needs.
process.on('disconnect', () => raiseSignal('SIGKILL'))
if (!process.connected) raiseSignal('SIGKILL')
const path = String(process.argv[2])
await new Promise((resolve) => process.send?.('started', resolve))
try {
  // Only a writer can take a store back to its checkpoint after a power cut.
  await scrub(
    path,
    (cursor) => scanStoreAt({ path, mode: 'writer', durable: true }, cursor),
    () => setImmediate(),
  )
} catch (error) {
  // Damage has been marked, and the parent meets any other fault itself.
  if (!(error instanceof Fault)) throw error
}
exitWhenIdle()
