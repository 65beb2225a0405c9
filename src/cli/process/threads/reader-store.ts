/** A replica's store, as its answer threads and its compute threads read it. Both must give the same answers. */
import { join } from 'node:path'
import { openChunkReads } from '#cli/process/snapshots/places.ts'
import { createZstd } from '#platform/compress/zstd.ts'
import { openLmdb } from '#platform/lmdb/key-value.ts'
import type { Scope } from '#ports/scope.ts'
import type { ReplicaOptions } from '#roles/answering/options.ts'
import type { RepositoryOptions } from '#roles/snapshots/options.ts'
import { openStore } from '#state/open-store.ts'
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
