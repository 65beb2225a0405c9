/**
 * Entry file of the scrub thread, which reads a data directory over and over to find damage. The thread
 * pauses between steps instead of running at a low priority, because a busy machine could stall a
 * low-priority thread inside a read transaction.
 */
import { join } from 'node:path'
import { workerData } from 'node:worker_threads'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { scanChunks, scanStoreAt, scrub } from '#service/repair/scrub.ts'
import { scanBlocksAt } from '#service/repair/scan-blocks.ts'
import { type Pass, repeatPasses } from '#service/repair/scrub-schedule.ts'
import { localChunksPath, openLocalChunks } from '#service/snapshot/locations.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { markIfTruncated } from '#store/lmdb/set-aside.ts'
import { openSealedChunks, reportSealedDamage, sealedPath } from '#service/snapshot/sealed-history.ts'

export interface ScrubThreadData extends LogSettings {
  readonly id: string
  readonly dataPath: string
  readonly stores: readonly string[]
}

const data = workerData as ScrubThreadData

await runThread('scrub', async ({ scope }) => {
  installPrebuiltWasm()

  const stores = data.stores.map(
    (path): Pass =>
      async (pace) => {
        markIfTruncated(path)
        const options = { path, mode: 'reader', durable: false, access: 'random' } as const
        await scrub(join(path, 'scrub-cursor'), (cursor) => scanStoreAt(options, cursor), pace)
      },
  )
  const chunks: Pass = (pace) =>
    scrub(
      join(localChunksPath(data), 'scrub-cursor'),
      (cursor) => scanChunks(openLocalChunks(data), cursor),
      pace,
    )
  const sealed = openSealedChunks(data, { onDamaged: reportSealedDamage(data, scope) })
  const history: Pass = (pace) =>
    scrub(join(sealedPath(data), 'scrub-cursor'), (cursor) => scanChunks(sealed, cursor), pace)
  const store = join(data.dataPath, 'store')
  const blocks: Pass = (pace) =>
    scrub(join(store, 'scrub-cursor-blocks'), (cursor) => scanBlocksAt(store, cursor), pace)

  repeatPasses([...stores, chunks, history, blocks], {
    clock: createClock(),
    log: loggerFor(data.id, data),
    scope,
  })
})
