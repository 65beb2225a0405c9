/**
 * Downloads the state chunks of a snapshot into a replica's local directory. Each chunk is written atomically, so a
 * kill loses only those in flight.
 */
import { releaseIfLong } from '#base/lib/bytes.ts'
import type { Fault } from '#base/lib/fault.ts'
import { inParallel, type Repository } from '#cluster/snapshot/repository/repository.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { localBlobsOf, bytesOf, chunkName, type Manifest } from '#store/chunks/manifest.ts'

export interface FetchDeps {
  readonly repository: Repository
  readonly base: Repository
  /**
   * Names of chunks that reads of the state have needed but not found. They are fetched first, and each is
   * removed when it arrives.
   */
  readonly wanted?: Set<string>
  readonly step: ProgressCallback
}

/**
 * Downloads the snapshot's chunks that the local directory `base` lacks from `repository`, several at a time.
 * A damaged chunk does not stop the remaining downloads: its Fault is thrown at the end.
 * @throws Fault snapshot/damaged, snapshot/storage, and store/disk-low if they do not fit
 */
export async function fetchChunks(
  manifest: Manifest,
  { repository, base, wanted = new Set(), step }: FetchDeps,
): Promise<void> {
  const isStored = await base.inventory()
  const all = inOrder(manifest)
  const left = new Map(all.filter((blob) => !isStored(blob)).map((blob) => [chunkName(blob.hash), blob]))
  const allBytes = bytesOf(all)
  let leftBytes = bytesOf([...left.values()])
  let damage: Fault | undefined

  /** Yields the remaining chunks in order, except that one which a read has missed goes first. */
  function* queue(): Generator<Blob> {
    while (left.size > 0) {
      const name = [...wanted].find((one) => left.has(one)) ?? (left.keys().next().value as string)
      const blob = left.get(name) as Blob
      left.delete(name)
      yield blob
    }
  }

  await inParallel(queue(), async (blob) => {
    await step('fetching chunks', 1 - leftBytes / allBytes)

    // Reserve disk space for the remaining chunks, until the download ends. `base.first` is the local
    // directory.
    base.first.space?.hold(leftBytes)
    const content = await repository.get(blob).catch((error: Fault) => {
      if (error.code !== 'snapshot/damaged') throw error
      damage = error
    })
    if (content === undefined) return

    await base.first.put(chunkName(blob.hash), content)
    releaseIfLong(content)
    wanted.delete(chunkName(blob.hash))
    leftBytes -= blob.bytes
  }).finally(() => base.first.space?.hold(0))

  if (damage !== undefined) throw damage
}

/**
 * Orders the chunks by priority. First comes the join point, and then the hot chunks, which recent blocks
 * wrote to. The rest of the state follows, from the newest layer of changes down to the oldest rows.
 */
function inOrder(manifest: Manifest): Blob[] {
  const { hot, layers, joinPoint } = manifest
  const byHash = new Map(localBlobsOf(manifest).map((blob) => [blob.hash, blob]))
  const hashes = (blobs: readonly Blob[]): string[] => blobs.map(({ hash }) => hash)
  const order = [joinPoint.hash, ...hot, ...hashes(layers.toReversed().flat()), ...byHash.keys()]
  return [...new Set(order)].flatMap((hash) => byHash.get(hash) ?? [])
}
