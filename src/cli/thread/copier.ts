/** Entry file of a replica's copier thread, which writes its copy of the state and the chunks of its snapshot. */
import { statfsSync } from 'node:fs'
import { join } from 'node:path'
import { workerData } from 'node:worker_threads'
import { installCommittedCore } from '#cli/process/core.ts'
import { loggerFor } from '#cli/process/logging.ts'
import { hearFound } from '#cli/process/overlay/found.ts'
import { secretIn } from '#cli/process/secret.ts'
import { openChunkReads } from '#cli/process/snapshots/places.ts'
import { startCopierPart } from '#cli/process/snapshots/replica.ts'
import { takeAnswerers } from '#cli/process/threads/answerer-ports.ts'
import { copyPath, openCopy } from '#cli/process/threads/state-copy.ts'
import { transportFor } from '#cli/process/tls.ts'
import { KeccakStream } from '#core/keccak-stream.ts'
import { Fault } from '#kernel/fault.ts'
import { createClock } from '#platform/clock/clock.ts'
import { createZstd } from '#platform/compress/zstd.ts'
import { openLmdb } from '#platform/lmdb/key-value.ts'
import { createRandom } from '#platform/random/random.ts'
import { createPeerDialer } from '#platform/rlpx/dialer.ts'
import { nodeKeyIn } from '#platform/rlpx/node-key.ts'
import { createMailbox } from '#platform/thread/mailbox.ts'
import { createMeterRegistry } from '#ports/meter/meter-registry.ts'
import { sharedCells } from '#ports/meter/shared-meters.ts'
import { createApplierMetrics } from '#roles/applying/metrics.ts'
import { type CopyingParts, startCopying } from '#roles/copying/copying.ts'
import { answerRelayed } from '#roles/copying/give/relay.ts'
import { openStore } from '#state/open-store.ts'
import { createBoard } from '#state/progress/board.ts'
import type { Store } from '#state/store.ts'
import type { ApplierThreadData } from './applier.ts'
import { runThread } from './entry.ts'

const { options, board, meters, region } = workerData as ApplierThreadData

await runThread('copier', async ({ scope, onOrder }) => {
  installCommittedCore()
  const copy = openCopy(options, 'writer', scope)
  const meter = createMeterRegistry(sharedCells(meters, region))
  let store: Store | undefined
  const parts = {
    ...{ copy, requireRoom, board: createBoard(board), clock: createClock(), random: createRandom() },
    openStore() {
      if (store !== undefined) return store
      const kv = openLmdb({ path: join(options.dataPath, 'store'), mode: 'reader', durable: false })
      scope.defer(() => kv.close())
      return (store = openStore(kv, { compress: createZstd(), copy, chunks: openChunkReads(options, scope) }))
    },
    dialer: createPeerDialer(nodeKeyIn(join(options.dataPath, 'node.key')), () => new KeccakStream()),
    found: hearFound(options.found, scope),
    transport: transportFor(options),
    log: loggerFor(options.id, options),
    meter,
    condition: createApplierMetrics(meter).condition,
  }
  const keepChunks: CopyingParts['keepChunks'] = (onStalled) =>
    startCopierPart(options, { ...parts, onStalled }, scope)
  const give = startCopying({ ...options, secret: secretIn(options) }, { ...parts, keepChunks }, scope)
  onOrder(takeAnswerers((port) => answerRelayed(createMailbox(port), give), scope))
})

function requireRoom(): void {
  const { bavail, bsize } = statfsSync(copyPath(options))
  if (bavail * bsize >= options.copyDiskFreeBytes) return
  throw new Fault(
    'copy/disk-low',
    `the disk of ${copyPath(options)} has ${Math.floor((bavail * bsize) / 2 ** 20)} MiB free: make room, or lower --copy-disk-free`,
  )
}
