/**
 * Entry file of the scrub thread, which reads a data directory over and over. It pauses between steps instead of running
 * at a low priority, at which a busy machine would stall it inside a read transaction.
 */
import { workerData } from 'node:worker_threads'
import { Fault } from '#lib/fault.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { runThread } from '#runtime/worker-entry.ts'
import { scanChunks, scanStoreAt, scrub } from '#service/repair/scrub.ts'
import { localChunksPath, openLocalChunks, usesSnapshots } from '#service/snapshot/locations.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { markIfTruncated } from '#store/lmdb/set-aside.ts'

export interface ScrubThreadData {
  readonly dataPath: string
  readonly stores: readonly string[]
}

/** For each store, 4 MB/s: a terabyte in three days. */
const BYTES_PER_MS = 4_000
/** The pause after a pass is a multiple of its duration, so that a medium store is not read all the time. */
const PAUSE = { factor: 10, minMs: 60_000, maxMs: 86_400_000 }
/** Damage is reported where it is found, and a store or directory may appear later. */
const EXPECTED = ['store/damaged', 'store/not-found', 'snapshot/storage']

const data = workerData as ScrubThreadData

await runThread('scrub', async ({ scope }) => {
  if (usesSnapshots(data)) installCommittedWasm() // manifests are named by keccak-256
  const clock = createClock()
  const pace = (bytes: number): Promise<void> => clock.sleep(bytes / BYTES_PER_MS, scope.signal)
  const repeat = (pass: () => Promise<void>): void =>
    scope.spawn('scrub', async (signal) => {
      for (;;) {
        const startedMs = clock.nowMs()
        await pass().catch((error: unknown) => {
          if (!(error instanceof Fault && EXPECTED.includes(error.code))) throw error
        })
        const pauseMs = PAUSE.factor * (clock.nowMs() - startedMs)
        await clock.sleep(Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, pauseMs)), signal)
      }
    })
  for (const path of data.stores)
    repeat(async () => {
      markIfTruncated(path)
      const options = { path, mode: 'reader', durable: false, access: 'random' } as const
      await scrub(path, (cursor) => scanStoreAt(options, cursor), pace)
    })
  repeat(() => scrub(localChunksPath(data), (cursor) => scanChunks(openLocalChunks(data), cursor), pace))
})
