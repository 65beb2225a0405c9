/** Opens a replica's directory of sealed state history, `history` in its data directory. */
import { join } from 'node:path'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { type DiskWriter, floorOf, type FloorOptions } from '#base/io/storage/disk-floor.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { openDirectoryFiles, openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { createChainOpener, type OpenChain } from '#store/sealed/sealed-history.ts'
import { collectMissingChunks, createMissingChunkReporter } from './locations.ts'

type Owner = { readonly dataPath: string } & Partial<FloorOptions>

export const sealedPath = ({ dataPath }: Owner): string => join(dataPath, 'history')

/**
 * Opens the directory as a repository. Sealing frees more than it takes, so by default it may write as long as new
 * blocks may.
 */
export function openSealedChunks(
  owner: Owner,
  { writer = 'blocks', onDamaged }: { writer?: DiskWriter; onDamaged?: (name: string) => void } = {},
): Repository {
  const storage = openDirectoryStorage(sealedPath(owner), floorOf(writer, owner))
  return new Repository([{ ...storage, ...(onDamaged && { reportDamage: onDamaged }) }], { sha256, checksum })
}

/** Opens the directory for a thread that reads old state. */
export function openSealedReader(owner: Owner, scope: Pick<Scope, 'defer'>): OpenChain {
  const files = openDirectoryFiles(sealedPath(owner), 'for a while')
  scope.defer(files.close)
  return createChainOpener({ locations: [files], checksum, onMissing: reportSealedDamage(owner, scope) })
}

/** Returns a function that reports a damaged chunk to the thread that repairs it. */
export function reportSealedDamage(owner: Owner, scope: Pick<Scope, 'defer'>): (name: string) => void {
  return createMissingChunkReporter(scope, sealedPath(owner))
}

/** Returns a function that takes the chunks that other threads have reported. */
export function collectSealedDamage(owner: Owner, scope: Scope): () => string[] {
  const reported = collectMissingChunks(scope, sealedPath(owner))
  return () => {
    const names = [...reported]
    reported.clear()
    return names
  }
}

/** Records whether the replica may import state history from a node. @throws Fault snapshot/storage */
export function setImportAllowed(owner: Owner, isAllowed: boolean): Promise<void> {
  return new Catalog(openSealedChunks(owner), createClock()).setFlag('import', isAllowed ? 'set' : 'cleared')
}
