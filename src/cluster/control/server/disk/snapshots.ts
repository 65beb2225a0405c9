/**
 * Creates, restores and transfers the Raft snapshot of a control store member. A snapshot consists of a
 * *full* file with all rows, *increments* with the rows that changed since the file before, and a *manifest*
 * that lists these files. Files are read, written and transferred in checksummed *chunks*.
 *
 * New files are synced first, then the manifest is replaced, then old files are deleted. A crash at any point
 * therefore leaves either the old snapshot or the new one. The caller must not run `create`, `fetch` and
 * `adopt` concurrently.
 */
import { toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { DiskFile } from '#base/io/storage/disk.ts'
import type { SnapshotMetadata } from '#cluster/control/raft/messages.ts'
import type { Store } from '#cluster/control/server/store/store.ts'
import { rowBytes, type Table } from '#cluster/control/server/store/table.ts'
import { type Manifest, SNAPSHOT_NAME, type SnapshotFile } from '#cluster/control/codec/raft-messages.ts'
import { damaged, type DiskDeps, writeMetadataFile } from './metadata-file.ts'
import { CHUNK_HEAD_BYTES, encodeChunks, isValidChunk, readChunk, rowsOf } from './snapshot-file.ts'

/** How long an old snapshot is kept after another member has requested it. */
const SNAPSHOT_GRACE_MS = 10_000
/** Maximum number of files in a snapshot. At this limit, the next snapshot is a full one. */
const SNAPSHOT_FILES_MAX = 64
export const MANIFEST = 'manifest'
/**
 * Number of chunks written between syncs. Syncing a large file all at once would delay the syncs of Raft's
 * log on the same disk.
 */
const SYNC_EVERY_CHUNKS = 64
/**
 * Maximum size of a snapshot's files, which a restore must read, as a multiple of the live data (the current
 * rows).
 */
const RESTORE_SHARE_MAX = 1.5

/**
 * Chooses between a full and an incremental snapshot. Increments may add up to half of the full file. That
 * alone does not bound a restore after many deletions, so all files together must also stay within 1.5 times
 * the live data.
 */
export function nextKind(
  files: readonly SnapshotFile[],
  bytes: { readonly changed: number; readonly live: number },
): 'full' | 'increment' {
  const [full, ...increments] = files
  if (full === undefined || files.length >= SNAPSHOT_FILES_MAX) return 'full'

  const added = increments.reduce((sum, file) => sum + file.bytes, bytes.changed)
  const areIncrementsLarge = added > full.bytes / 2
  const isRestoreLarge = full.bytes + added > RESTORE_SHARE_MAX * bytes.live
  return areIncrementsLarge || isRestoreLarge ? 'full' : 'increment'
}

export class Snapshots {
  manifest: Manifest
  readonly #chunkBytes: number
  readonly #deps: DiskDeps
  /** Snapshots that other members are fetching, and until when they are kept. */
  readonly #pinned = new Map<Manifest, number>()

  constructor(manifest: Manifest, chunkBytes: number, deps: DiskDeps) {
    this.manifest = manifest
    this.#chunkBytes = chunkBytes
    this.#deps = deps
  }

  /** Loads the snapshot into an empty store. @throws Fault control/damaged, disk/* */
  async restore(store: Store): Promise<void> {
    for (const { name, bytes } of this.manifest.files) {
      const end = await this.#scan(name, (chunk) => {
        for (const [table, row] of rowsOf(chunk)) store.restore(store.tables[table] as Table, row)
      })
      if (end !== bytes) throw damaged(`${name} is damaged at byte ${end}`)
    }
  }

  /**
   * Reads and checks the snapshot's files. It may run alongside any other method.
   *
   * @throws Fault control/damaged, disk/*
   */
  async verify(): Promise<void> {
    const { manifest } = this
    for (const { name, bytes } of manifest.files) {
      // Ignore read errors once a newer snapshot has replaced this one, because its files may have been
      // deleted.
      const read: DiskFile['read'] = (offset, length) =>
        this.#deps.disk
          .read(name, offset, length, 'uncached')
          .catch((error: unknown) => (manifest === this.manifest ? Promise.reject(error) : new Uint8Array()))

      const end = await this.#scan(name, () => {}, { read })
      if (manifest !== this.manifest) return
      if (end < bytes) throw damaged(`${name} is damaged at byte ${end}`)
    }
  }

  /**
   * Writes a snapshot of the store as of this call. The store may be modified right away.
   *
   * @throws Fault disk/*
   */
  async create(store: Store, mark: SnapshotMetadata, forced?: 'full'): Promise<void> {
    // Capture the rows before the first await. They are immutable, so the references form a consistent view.
    const { revision, tables } = store
    const addresses = [...store.addresses].map(([id, address]) => ({ id, address }))
    const kind = forced ?? nextKind(this.manifest.files, this.#sizesOf(tables))
    const rows = tables.map((table) => [...(kind === 'full' ? table.rows : table.changed).values()])
    for (const table of tables) table.changed.clear()

    // Give the name a random part, so that it cannot collide with a file that was fetched from another
    // member.
    const name = `snapshot-${mark.index}-${toHex(this.#deps.random.bytes(8)).slice(2)}.${kind}`

    // Delete leftovers of a killed or failed run first, because they would keep a full disk full.
    await this.#removeUnused([])
    const chunks = encodeChunks(rows, this.#chunkBytes, this.#deps.checksum)
    const bytes = await this.#write(name, 0, chunks).catch(async (error: unknown) => {
      await this.#removeUnused([])
      throw error
    })

    const files = [...(kind === 'full' ? [] : this.manifest.files), { name, bytes }]
    await this.adopt({ mark, revision, addresses, files })
  }

  /**
   * Downloads another member's snapshot files. Complete chunks that are already on disk, even from an earlier
   * run, are not requested again.
   */
  async fetch(
    { files }: Manifest,
    requestChunk: (name: string, offset: number) => Promise<Uint8Array>,
  ): Promise<void> {
    const { checksum } = this.#deps

    async function* remainingChunks({ name, bytes }: SnapshotFile, from: number): AsyncGenerator<Uint8Array> {
      for (let offset = from; offset < bytes;) {
        const chunk = await requestChunk(name, offset)
        if (!isValidChunk(chunk, offset, checksum) || offset + chunk.length > bytes)
          throw new Fault('handshake/protocol', `a chunk of ${name} arrived damaged`)
        offset += chunk.length
        yield chunk
      }
    }

    await this.#removeUnused(files)
    for (const file of files) {
      const from = await this.#scan(file.name, () => {})
      await this.#write(file.name, from, remainingChunks(file, from))
    }
  }

  /** Makes files that were already written the current snapshot. @throws Fault disk/* */
  async adopt(manifest: Manifest): Promise<void> {
    await this.#deps.disk.syncDirectory()
    await writeMetadataFile(MANIFEST, manifest, this.#deps)
    this.manifest = manifest
    await this.#removeUnused([])
  }

  /**
   * Checks whether the files are much larger than the live data. That happens after deletions, which free a
   * lot of space but add too little to Raft's log to trigger a snapshot. An excess of one chunk is not worth
   * a snapshot.
   */
  isBloated({ tables }: Store): boolean {
    return totalBytes(this.manifest.files) > RESTORE_SHARE_MAX * totalBytes(tables) + this.#chunkBytes
  }

  /**
   * Keeps a snapshot's files for `SNAPSHOT_GRACE_MS`, so that another member can fetch them. Returns its
   * manifest.
   */
  pin(manifest = this.manifest): Manifest {
    this.#pinned.set(manifest, this.#deps.clock.nowMs() + SNAPSHOT_GRACE_MS)
    return manifest
  }

  /**
   * Reads one chunk for a member that is fetching a snapshot, and renews that snapshot's `pin`.
   *
   * @returns undefined if the file belongs to no pinned snapshot, or the offset is invalid.
   * @throws Fault control/damaged, disk/*
   */
  async chunk(name: string, offset: number): Promise<Uint8Array | undefined> {
    const pinned = [...this.#pinned.keys()].filter(({ files }) => files.some((file) => file.name === name))
    for (const manifest of pinned) this.pin(manifest)
    if (pinned.length === 0) return undefined

    const chunk = await this.#using(name, (file) => readChunk(file, offset, this.#deps.checksum))
    if (chunk !== undefined) return chunk

    // Scan the whole file to distinguish an invalid offset from damage.
    const end = await this.#scan(name, () => {})
    const isIntact = pinned[0]?.files.some((file) => file.name === name && file.bytes === end)
    if (isIntact) return undefined
    throw damaged(`${name} is damaged at byte ${end}`)
  }

  /** Returns the size that an increment would have, and the size of all live rows. */
  #sizesOf(tables: readonly Table[]): { changed: number; live: number } {
    let changed = 0
    for (const table of tables) for (const row of table.changed.values()) changed += rowBytes(row)
    changed += CHUNK_HEAD_BYTES * Math.ceil(changed / this.#chunkBytes)
    return { changed, live: totalBytes(tables) }
  }

  /** Passes each valid chunk of a file to `onChunk`, and returns the offset after the last one. */
  #scan(
    name: string,
    onChunk: (chunk: Uint8Array) => void,
    reader?: Pick<DiskFile, 'read'>,
  ): Promise<number> {
    return this.#using(name, async (file) => {
      for (let offset = 0; ;) {
        const chunk = await readChunk(reader ?? file, offset, this.#deps.checksum)
        if (chunk === undefined) return offset
        onChunk(chunk)
        offset += chunk.length
      }
    })
  }

  /**
   * Writes and syncs chunks from offset `from`, replacing the rest of the file. Returns the file's new size.
   */
  #write(
    name: string,
    from: number,
    chunks: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
  ): Promise<number> {
    return this.#using(name, async (file) => {
      if ((await file.size()) > from) await file.truncate(from)

      // If a sync fails, discard what was written, so that the next run does not resume after pages that
      // exist only in the cache.
      const sync = (): Promise<void> =>
        file.sync().catch((error: unknown) => file.truncate(from).then(() => Promise.reject(error)))

      let end = from
      let count = 0
      for await (const chunk of chunks) {
        await file.write(end, [chunk])
        end += chunk.length
        if (++count % SYNC_EVERY_CHUNKS === 0) await sync()
      }
      await sync()
      return end
    })
  }

  /** Deletes all snapshot files except those in `wanted`, in the current snapshot, or in a pinned one. */
  async #removeUnused(wanted: readonly SnapshotFile[]): Promise<void> {
    const { disk, clock, log } = this.#deps
    for (const [manifest, untilMs] of this.#pinned) if (untilMs < clock.nowMs()) this.#pinned.delete(manifest)

    const kept = [...wanted, ...[this.manifest, ...this.#pinned.keys()].flatMap(({ files }) => files)]
    for (const name of await disk.list()) {
      if (!SNAPSHOT_NAME.test(name) || kept.some((file) => file.name === name)) continue
      await disk
        .remove(name)
        .catch((error: unknown) =>
          log.warn('cannot delete old snapshot file, will retry later', { name, error: messageOf(error) }),
        )
    }
  }

  /** Opens a file for the duration of `use`. */
  async #using<T>(name: string, use: (file: DiskFile) => Promise<T>): Promise<T> {
    const file = await this.#deps.disk.open(name)
    try {
      return await use(file)
    } finally {
      await file.close()
    }
  }
}

export function totalBytes(parts: readonly { readonly bytes: number }[]): number {
  return parts.reduce((sum, { bytes }) => sum + bytes, 0)
}
