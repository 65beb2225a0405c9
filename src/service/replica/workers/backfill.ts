/**
 * Entry file of a backfill thread, which helps to fill a replica's block history with older blocks. It
 * fetches and verifies ranges of them, and returns the rows that the applier stores.
 */
import { type MessagePort, workerData } from 'node:worker_threads'
import type { FeedSettings } from '#service/runtime/feed.ts'
import { type GenesisSettings, genesisSource } from '#service/runtime/genesis-file.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { createThreadPeers } from '#service/runtime/threads/thread-peers.ts'
import { transportFor } from '#service/runtime/credentials/tls.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { LRUCache } from 'lru-cache'
import { createBulkClient } from '#replica/backfill/bulk-client.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import {
  createRangePreparer,
  MASTERS_MAX,
  type PreparedRange,
  type RangeJob,
} from '#replica/backfill/prepare-range.ts'
import type { StoredFork, StoreIdentity } from '#store/identity.ts'
import { storedConfig } from '#store/stored-config.ts'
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

/** The size of the pooled buffers for the responses of masters. */
const POOLED_BYTES_MAX = 4 * 1024 * 1024

const { options, identity, port } = workerData as BackfillThreadData

await runThread('backfill', async ({ scope }) => {
  lowerOwnPriority()
  installPrebuiltWasm()
  scope.defer(() => port.close())

  // Keep one connection to each master that was used recently.
  const clock = createClock()
  const linkDeps = {
    clock,
    random: createRandom(),
    transport: transportFor(options),
    peers: createThreadPeers(clock, scope),
    chunks: createBufferPool(POOLED_BYTES_MAX),
  }
  const caller = { name: options.id, secret: resolveSecret(options) }
  const clients = new LRUCache<string, CallClient>({ max: MASTERS_MAX })
  const clientOf = (address: string): CallClient => {
    const client = clients.get(address) ?? createBulkClient({ ...caller, address }, linkDeps, scope.signal)
    clients.set(address, client)
    return client
  }

  // This thread has no store, so it derives the chain's config from the forks that came with the latest
  // request.
  let latest: Pick<BackfillRequest, 'forks' | 'revision'> = { forks: [], revision: -1 }
  const store = { identity: () => identity, forks: () => latest.forks }
  const config = storedConfig(genesisSource(options)?.config, () => store, {
    forksRevision: () => latest.revision,
  })

  const prepare = createRangePreparer({ clientOf, config, compress: createZstd(), clock })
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
