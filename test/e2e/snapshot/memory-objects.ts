/** An in-memory snapshot repository for tests, with chunks of a few rows. */
import { hash } from 'node:crypto'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import type { ObjectFiles, ObjectStore } from '#base/io/storage/object-store.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { openLookups } from '#store/chunks/lookup.ts'
import { Killed } from '#store/testing/kill-after.ts'

export function memoryRepository(chunkBytesMax = 1_500, nowMs = () => 0) {
  const all = new Map<string, { readonly content: Uint8Array; readonly writtenAtMs: number }>()
  const life = { writesLeft: Number.POSITIVE_INFINITY }
  const write = (change: () => unknown): void => {
    if (life.writesLeft-- <= 0) throw new Killed()
    change()
  }
  const objects: ObjectStore & ObjectFiles = {
    address: 'memory',
    list: async (folder) =>
      [...all].flatMap(([name, { content, writtenAtMs }]) =>
        name.startsWith(`${folder}/`)
          ? { file: name.slice(folder.length + 1), bytes: content.length, writtenAtMs }
          : [],
      ),
    get: async (name) => objects.readAll(name)?.slice(),
    put: async (name, content) =>
      write(() => all.set(name, { content: content.slice(), writtenAtMs: nowMs() })),
    remove: async (name) => write(() => all.delete(name)),
    readAll: (name) => all.get(name)?.content,
    read(name, offset, into) {
      const piece = objects.readAll(name)?.subarray(offset, offset + into.length) ?? []
      into.set(piece)
      return piece.length
    },
  }
  const wanted = new Set<string>()
  return {
    all,
    life,
    objects,
    wanted,
    repository: new Repository([objects], {
      sha256: async (bytes) => hash('sha256', bytes),
      checksum,
      chunkBytesMax,
    }),
    /** Opens chunk lookups with an empty cache. */
    chunks: () => openLookups({ locations: [objects], checksum, onMissing: (name) => wanted.add(name) }),
  }
}
