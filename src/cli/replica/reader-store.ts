/** A replica's store, as its answer threads and its compute threads read it. Both must give the same answers. */
import { join } from 'node:path'
import { openChunkReads } from '#cli/snapshot/support/places.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { Scope } from '#lib/scope.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { RepositoryOptions } from '#snapshot/options.ts'
import { openStore } from '#store/open-store.ts'
import { openBaseReads } from './cold-state.ts'
import { openCopyReads } from './state-copy.ts'

/**
 * Returns the function that opens the store, once the applier has created it. The scope closes it.
 * @param hasBase the replica asks masters for state from before its feed
 */
export function storeOpener(
  options: ReplicaOptions & RepositoryOptions,
  { hasBase }: { readonly hasBase: boolean },
  scope: Scope,
): () => ReturnType<typeof openStore> {
  const [copy, chunks] = [openCopyReads(options, scope), openChunkReads(options, scope)]
  return () => {
    const kv = openLmdb({ path: join(options.dataPath, 'store'), mode: 'reader', durable: false })
    scope.defer(() => kv.close())
    const base = hasBase ? openBaseReads(options, scope.defer) : undefined
    return openStore(kv, { compress: createZstd(), copy, chunks, base })
  }
}
