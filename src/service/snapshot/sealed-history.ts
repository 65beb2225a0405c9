/** Opens a replica's directory of sealed state history, `history` in its data directory. */
import { existsSync, linkSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import type { Logger } from '#base/io/logger.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { type DiskWriter, floorOf, type FloorOptions } from '#base/io/storage/disk-floor.ts'
import type { Scope } from '#base/lib/scope.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { openDirectoryFiles, openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { generationPath } from '#service/options/datadir.ts'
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

/** Opens the directory's catalog for writes that are too small for a floor. */
function openCatalog(dataPath: string): Catalog {
  return new Catalog(openSealedChunks({ dataPath, freeDiskBytesMin: 0 }), createClock())
}

/** Lets the replica import state history from a node. @throws Fault snapshot/storage */
export function allowImport({ dataPath }: Owner): Promise<void> {
  return openCatalog(dataPath).setFlag('import')
}

/** Lets a new store import, unless it has taken over a history or finds a peer that may not. @throws Fault snapshot/storage */
export async function proposeImport(owner: Owner): Promise<void> {
  if (!existsSync(join(sealedPath(owner), 'flags')))
    await openCatalog(owner.dataPath).setFlag('import-if-unopposed')
}

/** Withdraws every permission to import. @throws Fault snapshot/storage */
export function forbidImport({ dataPath }: Owner): Promise<void> {
  return openCatalog(dataPath).forbidImport()
}

/**
 * Gives the directory of a new generation the previous one's sealed history, by hard links. That history is served once it
 * is joined to the new one, and has matched a state root.
 *
 * @throws Fault snapshot/storage
 */
export async function inheritSealedHistory(owner: Owner, log: Logger): Promise<void> {
  const generation = Number(/^generation-(\d+)$/.exec(basename(owner.dataPath))?.[1])
  if (!(generation > 1) || existsSync(sealedPath(owner))) return
  const previous = sealedPath({ dataPath: generationPath(dirname(owner.dataPath), generation - 1) })
  if (!existsSync(previous)) return

  // Link the records first, because the previous replica may still be running, and deletes a record before its chunks.
  const draft = { dataPath: join(owner.dataPath, 'history-draft') }
  rmSync(draft.dataPath, { recursive: true, force: true })
  for (const folder of ['flags', 'segments', 'chunks']) {
    mkdirSync(join(sealedPath(draft), folder), { recursive: true })
    for (const file of ifPossible(() => readdirSync(join(previous, folder))) ?? [])
      ifPossible(() => linkSync(join(previous, folder, file), join(sealedPath(draft), folder, file)))
  }

  const catalog = openCatalog(draft.dataPath)
  await catalog.load(log)
  for (const segment of catalog.at('served')) await catalog.put(segment, 'suspect')
  renameSync(sealedPath(draft), sealedPath(owner))
  rmSync(draft.dataPath, { recursive: true })
  log.info("took over the previous generation's state history", { segments: catalog.all().length })
}
