/**
 * Opens a replica's store read-only. RPC threads and compute threads share this code, so that both see the
 * same state and return the same results.
 */
import { join } from 'node:path'
import { openChunkReader } from '#service/snapshot/locations.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openWatched } from '#service/repair/open-refillable.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { RepositoryOptions } from '#cluster/snapshot/options.ts'
import { openStore } from '#store/open-store.ts'
import { openSealedReader } from '#service/snapshot/sealed-history.ts'
import { openBaseReader } from './missing-state.ts'
import { openSyncedStateReader } from './synced-state.ts'

/**
 * Returns a function that opens the store, which must not be called before the applier has created the store.
 * The store is closed with the scope.
 *
 * @param hasBase whether the replica fetches missing state on demand. The store then also reads the separate
 * database that caches the fetched keys
 */
export function storeOpener(
  options: Pick<ReplicaOptions, 'dataPath'> &
    Partial<Pick<ReplicaOptions, 'cacheBytes'>> &
    Pick<RepositoryOptions, 'snapshots'>,
  { hasBase }: { readonly hasBase: boolean },
  scope: Scope,
): () => ReturnType<typeof openStore> {
  // Open the other sources of base state: the database that state sync fills, and the chunks of a snapshot.
  const copy = openSyncedStateReader(options, scope)
  const chunks = openChunkReader(options, scope)
  const openChain = openSealedReader(options, scope)

  return () => {
    const kv = openWatched({ path: join(options.dataPath, 'store'), mode: 'reader', durable: false })
    scope.defer(() => kv.close())

    const base = hasBase ? openBaseReader(options, scope.defer) : undefined

    // A cache size of 0 also turns off this thread's cache of storage slots, which otherwise has its default
    // size.
    const cachedSlotsMax = options.cacheBytes === 0 ? 0 : undefined
    return openStore(kv, { compress: createZstd(), copy, chunks, base, cachedSlotsMax, openChain })
  }
}
