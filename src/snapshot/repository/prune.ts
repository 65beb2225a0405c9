/**
 * Removes old snapshots, and then the chunks that no manifest names. A feed that can be joined at a snapshot can also be
 * joined at each later one. So keeping the newest whole ones of each feed is the guard, and the feed need not be asked.
 */
import { Fault } from '#lib/fault.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { blobsOf, chunkName, type Manifest } from '#store/chunks/manifest.ts'
import type { Lock } from './lock.ts'
import { type ClientCopy, inParallel, type Repository } from './repository.ts'

export interface PruneOptions {
  /** At least 1. */
  readonly keep: number
  readonly dropClient?: string | undefined
  /** This generation's snapshots are removed in each cluster that has a whole snapshot of a later one. */
  readonly dropGeneration?: number | undefined
}

/** @throws Fault snapshot/* */
export async function prune(
  repository: Repository,
  options: PruneOptions,
  lock: Pick<Lock, 'check'>,
): Promise<{ readonly removed: number; readonly kept: number; readonly freedBytes: number }> {
  const [snapshots, clients] = [await repository.list('manifests'), await repository.list('clients')]
  const [fault] = [...snapshots.faults, ...clients.faults]
  if (fault !== undefined)
    throw new Fault(fault.code, `nothing is pruned until that is mended or removed: ${fault.message}`)
  const isThere = await repository.stock()
  const keptSnapshots = snapshotsToKeep(snapshots.found, options, isThere)
  const keptClients = [
    ...Map.groupBy(
      clients.found.filter(({ name }) => name !== options.dropClient),
      ({ name }) => name,
    ).values(),
  ].flatMap((copies) => newest(copies, options.keep, (copy) => blobsOfClient(copy).every(isThere)))
  const remove = async (name: string): Promise<void> => {
    lock.check()
    await repository.first.remove(name)
  }
  const old = [
    ...snapshots.found.filter((one) => !keptSnapshots.includes(one)).map(({ id }) => `manifests/${id}`),
    ...clients.found.filter((one) => !keptClients.includes(one)).map(({ id }) => `clients/${id}`),
  ]
  await inParallel([...old, ...(await unfinishedWrites(repository))], remove)
  const used = [...keptSnapshots.flatMap(blobsOf), ...keptClients.flatMap(blobsOfClient)]
  const freedBytes = await removeOtherChunks(repository, used, remove)
  return { removed: old.length, kept: keptSnapshots.length + keptClients.length, freedBytes }
}

/** A folder writes each object as `NAME.UUID` first, and a kill leaves that file. */
async function unfinishedWrites({ first }: Repository): Promise<string[]> {
  const names: string[] = []
  for (const folder of ['manifests', 'clients', 'trials'])
    for (const { file } of await first.list(folder))
      if (/^([0-9a-f]{64}|last)\.[0-9a-f-]{36}$/.test(file)) names.push(`${folder}/${file}`)
  return names
}

function snapshotsToKeep(
  all: readonly Manifest[],
  { keep, dropGeneration }: PruneOptions,
  isThere: (blob: Blob) => boolean,
): Manifest[] {
  const isWhole = (one: Manifest): boolean => blobsOf(one).every(isThere)
  const isDropped = ({ cluster, generation }: Manifest): boolean =>
    generation === dropGeneration &&
    all.some((one) => one.cluster === cluster && one.generation > generation && isWhole(one))
  const byFeed = Map.groupBy(
    all.filter((one) => !isDropped(one)),
    ({ feed }) => feed,
  )
  const kept = [...byFeed.values()].flatMap((some) => [
    ...newest(some, keep, isWhole),
    ...newest(
      some.filter(({ checkpoint }) => checkpoint),
      keep,
      isWhole,
    ),
  ])
  return [...new Set(kept)]
}

/** Up to the `count`th whole one. */
function newest<T>(all: readonly T[], count: number, isWhole: (one: T) => boolean): readonly T[] {
  const last = all.filter(isWhole)[count - 1]
  return last === undefined ? all : all.slice(0, all.indexOf(last) + 1)
}

export function blobsOfClient({ files }: Pick<ClientCopy, 'files'>): Blob[] {
  return files.flatMap(({ blobs }) => blobs)
}

/** Also removes unfinished writes. Returns the freed bytes. */
export async function removeOtherChunks(
  { first }: Repository,
  used: readonly Blob[],
  remove = first.remove,
): Promise<number> {
  const hashes = new Set(used.map(({ hash }) => hash))
  const others = (await first.list('chunks')).filter(
    ({ file }) => /^[0-9a-f]{64}/.test(file) && !hashes.has(file),
  )
  await inParallel(others, ({ file }) => remove(chunkName(file)))
  return others.reduce((sum, { bytes }) => sum + bytes, 0)
}
