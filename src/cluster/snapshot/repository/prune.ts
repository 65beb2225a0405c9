/**
 * Prunes a repository, the storage that holds snapshots. It deletes old snapshots, and then the chunks that
 * no remaining snapshot lists in its manifest.
 *
 * A feed that can be joined at a snapshot can also be joined at every later one. It is therefore enough to
 * keep the newest complete snapshots of each feed, without querying the feed. A snapshot is complete if all
 * chunks that a restore needs are stored.
 *
 * A manifest that a listing omits would lose its chunks. So the listing counts only if it shows a probe
 * (`Repository.withProbe`).
 */
import { Fault } from '#base/lib/fault.ts'
import type { ObjectInfo } from '#base/io/storage/object-store.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import {
  allBlobsOf,
  blobsOf,
  chunkName,
  type Draft,
  isChecked,
  type Manifest,
  segmentsOf,
} from '#store/chunks/manifest.ts'
import { chunksOf } from './history.ts'
import type { Lock } from './lock.ts'
import { inParallel, type Repository } from './repository.ts'
import { readUnfinished } from './unfinished.ts'

export interface PruneOptions {
  /** How many complete snapshots to keep. At least 1. */
  readonly keep: number
  /** Deletes this generation's snapshots in each cluster that has a complete snapshot of a later one. */
  readonly dropGeneration?: number | undefined
}

/**
 * Deletes old snapshots and unreferenced chunks. Of each feed, it keeps:
 * - the newest `keep` complete snapshots, and all later ones;
 * - likewise the newest `keep` that have a checkpoint, from which a new master can start;
 * - the newest complete one whose state root was recomputed and checked, and all later ones.
 *
 * It also keeps the chunks of an unfinished snapshot that a later job may continue. It deletes nothing if it
 * cannot read a manifest, or an index of a kept snapshot's segments.
 *
 * @returns the numbers of snapshots removed and kept, and the bytes of chunks freed
 * @throws Fault snapshot/*
 */
export async function prune(
  repository: Repository,
  options: PruneOptions,
  lock: Pick<Lock, 'check'>,
): Promise<{ readonly removed: number; readonly kept: number; readonly freedBytes: number }> {
  // Refuse a repository with node backups from an earlier release, because their chunks would be deleted as
  // unreferenced.
  if ((await repository.first.list('clients')).length > 0)
    throw new Fault(
      'snapshot/schema',
      `${repository.first.address} has node backups, which this release cannot restore: back the node up anew (docs/operations/upgrade.md#back-up-a-node), and delete the folder clients there`,
    )

  // List the chunks between writing the probe and finding it, so that both listings are of the same file system even
  // if a directory's mount comes or goes.
  const { snapshots, chunks } = await repository.withProbe('prune', async (probe) => ({
    chunks: await repository.first.list('chunks'),
    snapshots: await repository.list(probe),
  }))
  const [fault] = snapshots.faults
  if (fault !== undefined)
    throw new Fault(fault.code, `cannot prune until this is repaired or removed: ${fault.message}`)

  const isStored = await repository.inventory()
  const kept = snapshotsToKeep(snapshots.found, options, isStored)

  // Keep what an interrupted job may continue with. That is either an unpublished snapshot whose state root
  // is being checked (`check`), or the chunks written so far of a full copy of the state (`base`).
  const unfinished = await readUnfinished(repository)
  const needed = unfinished?.kind === 'check' ? [...kept, unfinished.draft] : kept
  const history = await blobsOfHistory(needed, repository)

  // Delete the manifests first, so that no snapshot is ever listed without its chunks.
  const remove = async (name: string): Promise<void> => {
    lock.check()
    await repository.first.remove(name)
  }
  const old = snapshots.found.filter((one) => !kept.includes(one)).map(({ id }) => `manifests/${id}`)
  await inParallel([...old, ...(await unfinishedWrites(repository))], remove)

  const unfinishedBase = unfinished?.kind === 'base' ? unfinished.run : []
  const used = [...needed.flatMap(allBlobsOf), ...history, ...unfinishedBase]
  const freedBytes = await removeUnusedChunks(repository, used, { remove, chunks })

  return { removed: old.length, kept: kept.length, freedBytes }
}

/**
 * Lists the chunks with the snapshots' old blocks and state history, and the indexes that list those chunks.
 */
async function blobsOfHistory(snapshots: readonly Draft[], repository: Repository): Promise<Blob[]> {
  const segments = new Map(snapshots.flatMap(segmentsOf).map((one) => [one.index.hash, one]))
  const blobs: Blob[][] = []
  await inParallel(segments.values(), async (one) =>
    blobs.push([one.index, ...(await chunksOf(one, repository))]),
  )
  return blobs.flat()
}

/**
 * Lists leftover probes and temporary files. Directory storage first writes each object as `NAME.UUID`, which a kill
 * leaves behind.
 */
async function unfinishedWrites({ first }: Repository): Promise<string[]> {
  const names: string[] = []
  for (const folder of ['manifests', 'trials'])
    for (const { file } of await first.list(folder))
      if (
        /^probe-|^([0-9a-f]{64}|last|unfinished|failed|keep|keep-feed|keep-records|retention-time)\.[0-9a-f-]{36}$/.test(
          file,
        )
      )
        names.push(`${folder}/${file}`)
  return names
}

/** Selects the snapshots that `prune` keeps, from all snapshots ordered newest first. */
function snapshotsToKeep(
  all: readonly Manifest[],
  { keep, dropGeneration }: PruneOptions,
  isStored: (blob: Blob) => boolean,
): Manifest[] {
  const isComplete = (one: Manifest): boolean => blobsOf(one).every(isStored)
  const isDropped = ({ cluster, generation }: Manifest): boolean =>
    generation === dropGeneration &&
    all.some((one) => one.cluster === cluster && one.generation > generation && isComplete(one))

  const byFeed = Map.groupBy(
    all.filter((one) => !isDropped(one)),
    ({ feed }) => feed,
  )
  const kept = [...byFeed.values()].flatMap((ofFeed) => {
    const withCheckpoint = ofFeed.filter(({ checkpoint }) => checkpoint)
    return [
      ...newest(ofFeed, keep, isComplete),
      ...newest(ofFeed, 1, (one) => isChecked(one) && isComplete(one)),
      ...newest(withCheckpoint, keep, isComplete),
    ]
  })
  return [...new Set(kept)]
}

/** Returns the entries up to and including the `count`th complete one, or all if fewer are complete. */
function newest<T>(all: readonly T[], count: number, isComplete: (one: T) => boolean): readonly T[] {
  const last = all.filter(isComplete)[count - 1]
  return last === undefined ? all : all.slice(0, all.indexOf(last) + 1)
}

/**
 * Deletes the chunks that are not in `used`, including unfinished writes. Returns the bytes freed.
 * @param options.chunks the only chunks that may be deleted. By default, they are listed now.
 */
export async function removeUnusedChunks(
  { first }: Repository,
  used: readonly Blob[],
  { remove = first.remove, chunks }: { remove?: typeof first.remove; chunks?: readonly ObjectInfo[] } = {},
): Promise<number> {
  const hashes = new Set(used.map(({ hash }) => hash))
  const others = (chunks ?? (await first.list('chunks'))).filter(
    ({ file }) => /^[0-9a-f]{64}/.test(file) && !hashes.has(file),
  )
  await inParallel(others, ({ file }) => remove(chunkName(file)))
  return others.reduce((sum, { bytes }) => sum + bytes, 0)
}
