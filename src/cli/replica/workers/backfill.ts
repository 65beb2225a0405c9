/**
 * Starts the block backfill (`--block-history`). It runs in the applier thread, because that is the only
 * writer of the store.
 */
import { statfsSync } from 'node:fs'
import type { FeedSettings } from '#cli/shared/feed.ts'
import { resolveSecret } from '#cli/shared/secret.ts'
import { transportFor } from '#cli/shared/tls.ts'
import { createBufferPool } from '#lib/buffer-pool.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { Scope } from '#lib/scope.ts'
import { createMasterClient } from '#replica/rpc/state-fetch/master-client.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { runBackfill, type BackfillDeps } from '#replica/sync/backfill/backfill.ts'
import { parseBackfillBlocks, type BackfillOptions } from '#replica/sync/backfill/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import { type DiscoveredPeers, createBackfillFetcher } from '#replica/state-sync/sources.ts'

/** Size and number of the pooled buffers that hold responses from masters. */
const CHUNK_BYTES = 65_536
const CHUNKS_MAX = 64

/**
 * Backfills older blocks from other replicas and from masters, in the background. Does nothing if
 * `--block-history` requests none.
 */
export function startBackfill(
  options: ReplicaOptions & BackfillOptions & StateSyncOptions & FeedSettings,
  deps: Omit<BackfillDeps, 'clients' | 'hasFreeSpace'> & {
    readonly found: (() => DiscoveredPeers) | undefined
  },
  scope: Scope,
): void {
  const blocks = parseBackfillBlocks(options)
  if (blocks === 0) return
  const linkDeps = {
    ...deps,
    transport: transportFor(options),
    random: createRandom(),
    chunks: createBufferPool(CHUNK_BYTES, CHUNKS_MAX),
    signal: scope.signal,
  }
  const clients = options.masters.map((master) =>
    createMasterClient({ name: options.id, masters: [master], secret: resolveSecret(options) }, linkDeps),
  )
  const members = createBackfillFetcher(
    { ...options, secret: resolveSecret(options) },
    linkDeps,
    scope.signal,
  )
  const hasFreeSpace = (): boolean => {
    const { bavail, bsize } = statfsSync(options.dataPath)
    return bavail * bsize > options.freeDiskBytesMin
  }
  scope.spawn('backfill blocks', (signal) =>
    runBackfill(
      { blocks, loadPercent: options.syncDutyCyclePercent },
      { ...deps, clients, members, hasFreeSpace },
      signal,
    ),
  )
}
