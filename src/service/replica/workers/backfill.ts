/**
 * Entry file of a backfill thread, which helps to fill a replica's block history with older blocks. It
 * fetches and verifies ranges of them, and returns the rows that the applier stores.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import type { FeedSettings } from '#service/runtime/feed.ts'
import { type GenesisSettings, genesisSource } from '#service/runtime/genesis-file.ts'
import { createThreadPeers } from '#service/runtime/threads/thread-peers.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import { createRangePreparer, type PreparedRange, type RangeJob } from '#replica/backfill/prepare-range.ts'
import type { StoredFork, StoreIdentity } from '#store/identity.ts'
import { storedConfig } from '#store/stored-config.ts'
import { createNodeClients } from '#service/replica/node-clients.ts'
import { Channel } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'

export interface BackfillThreadData {
  readonly options: FeedSettings & GenesisSettings & { readonly id: string }
  readonly identity: StoreIdentity | undefined
  readonly port: MessagePort
}

export interface BackfillRequest {
  readonly job: RangeJob
  /** The store's forks, and the revision of that list. */
  readonly forks: readonly StoredFork[]
  readonly revision: number
}

export interface BackfillMethods {
  prepare(request: BackfillRequest): Promise<PreparedRange>
}

const { options, identity, port } = workerData as BackfillThreadData

await runThread('backfill', async ({ scope }) => {
  lowerOwnPriority()
  installPrebuiltWasm()
  scope.defer(() => port.close())

  const clock = createClock()
  const clientOf = createNodeClients(options, { clock, peers: createThreadPeers(clock, scope) }, scope.signal)

  // This thread has no store, so it derives the chain's config from the forks that came with the latest
  // request.
  let latest: Pick<BackfillRequest, 'forks' | 'revision'> = { forks: [], revision: -1 }
  const store = { identity: () => identity, forks: () => latest.forks }
  const config = storedConfig(genesisSource(options)?.config, () => store, {
    forksRevision: () => latest.revision,
  })

  const prepare = createRangePreparer({
    clientOf,
    config,
    compress: createZstd(),
    clock,
    holds: identity?.holds,
  })
  const buffersOf = ({ blocks }: PreparedRange) => blocks.map(({ packed }) => packed.buffer as ArrayBuffer)
  new Channel<BackfillMethods>(createMailbox(port), { prepare: buffersOf }).serve({
    prepare({ job, ...forks }) {
      latest = forks
      // Run the job in the thread's scope, so that an error such as a WebAssembly trap fails the whole
      // thread, and the next range gets a new thread.
      return new Promise((resolve) => scope.spawn('prepare a range', async () => resolve(await prepare(job))))
    },
  })
})
