/** Brings the chunks of a snapshot into a replica's own folder. A chunk is there whole or not at all, so a kill costs only those under way. */
import { releaseIfLong } from '#lib/bytes.ts'
import type { Fault } from '#lib/fault.ts'
import { inParallel, type Repository } from '#snapshot/repository/repository.ts'
import type { Step } from '#snapshot/repository/verify.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { blobsOf, bytesOf, chunkName, type Manifest } from '#store/chunks/manifest.ts'

export interface FetchParts {
  readonly repository: Repository
  readonly base: Repository
  /** Names of chunks that reads have missed. Each is removed when it has come. */
  readonly wanted?: Set<string>
  readonly step: Step
}

/** One damaged chunk does not keep the others back. @throws Fault snapshot/damaged, snapshot/storage */
export async function fetchChunks(
  manifest: Manifest,
  { repository, base, wanted = new Set(), step }: FetchParts,
): Promise<void> {
  const isThere = await base.stock()
  const all = inOrder(manifest)
  const left = new Map(all.filter((blob) => !isThere(blob)).map((blob) => [chunkName(blob.hash), blob]))
  const allBytes = bytesOf(all)
  let leftBytes = bytesOf([...left.values()])
  let damage: Fault | undefined
  function* turns(): Generator<Blob> {
    while (left.size > 0) {
      const name = [...wanted].find((one) => left.has(one)) ?? (left.keys().next().value as string)
      const blob = left.get(name) as Blob
      left.delete(name)
      yield blob
    }
  }
  await inParallel(turns(), async (blob) => {
    await step('fetching chunks', 1 - leftBytes / allBytes)
    const content = await repository.get(blob).catch((thrown: Fault) => {
      if (thrown.code !== 'snapshot/damaged') throw thrown
      damage = thrown
    })
    if (content === undefined) return
    await base.first.put(chunkName(blob.hash), content)
    releaseIfLong(content)
    wanted.delete(chunkName(blob.hash))
    leftBytes -= blob.bytes
  })
  if (damage !== undefined) throw damage
}

/** The newest blocks, the hot chunks, the layers from the top, and then older blocks. */
function inOrder(manifest: Manifest): Blob[] {
  const { hot, layers, blocks, joinPoint } = manifest
  const byHash = new Map(blobsOf(manifest).map((blob) => [blob.hash, blob]))
  const hashes = (blobs: readonly Blob[]): string[] => blobs.map(({ hash }) => hash)
  const order = [
    joinPoint.hash,
    ...hashes(blocks.slice(-1)),
    ...hot,
    ...hashes([...layers.toReversed().flat(), ...blocks.toReversed()]),
    ...byHash.keys(),
  ]
  return [...new Set(order)].flatMap((hash) => byHash.get(hash) ?? [])
}
