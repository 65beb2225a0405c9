/** The connections through which a replica's background tasks call the masters' nodes. */
import { LRUCache } from 'lru-cache'
import { createRandom } from '#base/io/node/random/random.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { createBulkClient } from '#replica/backfill/bulk-client.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { MASTERS_MAX } from '#replica/backfill/prepare-range.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { transportFor } from '#service/runtime/credentials/tls.ts'
import type { FeedSettings } from '#service/runtime/feed.ts'

/** The size of the pooled buffers for the responses of masters. */
const POOLED_BYTES_MAX = 4 * 1024 * 1024

/** Returns the function that gives the JSON-RPC client of a master's node. It keeps one connection to each master that was used recently. */
export function createNodeClients(
  options: FeedSettings & { readonly id: string },
  deps: Pick<DialDeps, 'clock' | 'peers'>,
  signal: AbortSignal,
): (master: string) => CallClient {
  const linkDeps = {
    ...deps,
    random: createRandom(),
    transport: transportFor(options),
    chunks: createBufferPool(POOLED_BYTES_MAX),
  }
  const caller = { name: options.id, secret: resolveSecret(options) }
  const clients = new LRUCache<string, CallClient>({ max: MASTERS_MAX })

  return (address) => {
    const client = clients.get(address) ?? createBulkClient({ ...caller, address }, linkDeps, signal)
    clients.set(address, client)
    return client
  }
}
