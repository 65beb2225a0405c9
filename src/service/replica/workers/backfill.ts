/** Entry file of a backfill thread. It fetches and verifies ranges of old blocks, and returns their store rows. */
import { type MessagePort, workerData } from 'node:worker_threads'
import type { FeedSettings } from '#runtime/feed.ts'
import { type GenesisSettings, genesisSource } from '#runtime/genesis-file.ts'
import { resolveSecret } from '#runtime/secret.ts'
import { createThreadPeers } from '#runtime/thread-peers.ts'
import { transportFor } from '#runtime/tls.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { runThread } from '#runtime/worker-entry.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { createRandom } from '#io/node/random/random.ts'
import { lowerOwnPriority } from '#io/node/thread/priority.ts'
import { createBufferPool } from '#lib/buffer-pool.ts'
import { CHUNK_BYTES } from '#link/codec/response.ts'
import { LRUCache } from 'lru-cache'
import { createBulkClient } from '#replica/sync/backfill/bulk-client.ts'
import type { CallClient } from '#replica/sync/backfill/fetch-block.ts'
import {
  createRangePreparer,
  MASTERS_MAX,
  type PreparedRange,
  type RangeJob,
} from '#replica/sync/backfill/prepare-range.ts'
import type { StoredFork, StoreIdentity } from '#store/identity.ts'
import { storedConfig } from '#store/stored-config.ts'
import { Channel } from '#io/channel.ts'
import { createMailbox } from '#io/node/thread/mailbox.ts'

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

/** Pooled buffers for the responses of masters. */
const CHUNKS_MAX = 128

const { options, identity, port } = workerData as BackfillThreadData

await runThread('backfill', async ({ scope }) => {
  lowerOwnPriority()
  installCommittedWasm()
  scope.defer(() => port.close())
  const clock = createClock()
  const linkDeps = {
    clock,
    random: createRandom(),
    transport: transportFor(options),
    peers: createThreadPeers(clock, scope),
    chunks: createBufferPool(CHUNK_BYTES, CHUNKS_MAX),
  }
  const caller = { name: options.id, secret: resolveSecret(options) }
  const clients = new LRUCache<string, CallClient>({ max: MASTERS_MAX })
  const clientOf = (address: string): CallClient => {
    const client = clients.get(address) ?? createBulkClient({ ...caller, address }, linkDeps, scope.signal)
    clients.set(address, client)
    return client
  }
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
      // An error, such as a trap in WebAssembly, fails the whole thread, so that the next range gets a new one.
      return new Promise((resolve) => scope.spawn('prepare a range', async () => resolve(await prepare(job))))
    },
  })
})
