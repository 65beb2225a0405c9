/**
 * The snapshot repository: content-addressed objects named `chunks/HASH` and `manifests/ID`, in one or more
 * storage locations, such as a directory, an S3 bucket or another replica (a peer). Each object is verified
 * against its name when it is read.
 *
 * A manifest lists the chunks of one snapshot, in runs whose keys ascend from chunk to chunk. It is written
 * last, so a snapshot appears atomically.
 */
import type { Hex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { CHUNK_BYTES_MAX } from '#cluster/snapshot/limits.ts'
import {
  type Blob,
  type Checksum,
  type Chunk,
  ChunkWriter,
  type IndexKind,
  rowsOfChunk,
} from '#store/chunks/chunk.ts'
import {
  chunkName,
  decodeManifest,
  type Draft,
  encodeManifest,
  type Manifest,
  manifestName,
  type Run,
} from '#store/chunks/manifest.ts'
import { mergeLayers, rowsAfter, type SortedRows, withoutRemoved } from '#store/chunks/sorted-rows.ts'

/**
 * The number of items that `inParallel` works on at once, and so the number of chunks that a process fetches
 * concurrently.
 */
const FETCH_CONCURRENCY = 4
/** Matches the name of a finished object. Other names belong to unfinished writes. */
const HASH = /^[0-9a-f]{64}$/
/**
 * Suffix of the marker object that hides a manifest which was withdrawn because its snapshot may be wrong.
 */
const WITHDRAWN = '.withdrawn'

export interface Hashing {
  readonly sha256: (bytes: Uint8Array) => Promise<string>
  readonly checksum: Checksum
  readonly chunkBytesMax?: number
}

/**
 * A replica's storage locations, which change as gossip members join and leave. A peer may also be busy,
 * because it lets only a few replicas download at a time.
 */
export interface DynamicLocations {
  readonly now: () => readonly ObjectStore[]
  /**
   * Waits before busy peers are retried. Returns false if a read that has paused this many times must fail.
   */
  readonly pause?: ((pauses: number) => Promise<boolean>) | undefined
}

/**
 * Reads and writes the chunks and manifests of snapshots. A read tries each location in order until one
 * returns an intact object; writes go to the first location.
 */
export class Repository {
  readonly #locations: DynamicLocations
  readonly #hashing: Hashing
  readonly #isStored: ((blob: Blob) => boolean) | undefined

  /**
   * @param locations read in this order; only the first is written
   * @param isStored identifies chunks that need not be written again
   */
  constructor(
    locations: readonly ObjectStore[] | DynamicLocations,
    hashing: Hashing,
    isStored?: (blob: Blob) => boolean,
  ) {
    this.#isStored = isStored
    this.#locations = 'now' in locations ? locations : { now: () => locations }
    this.#hashing = hashing
  }

  get locations(): readonly ObjectStore[] {
    return this.#locations.now()
  }

  get first(): ObjectStore {
    return this.locations[0] as ObjectStore
  }

  /** Returns a repository of other locations. */
  at(locations: readonly ObjectStore[]): Repository {
    return new Repository(locations, this.#hashing)
  }

  /** Returns a repository that reads from this one and falls back to `other`. */
  withFallback(other: Repository): Repository {
    const now = () => [...this.locations, ...other.locations]
    return new Repository({ now, pause: other.#locations.pause }, this.#hashing)
  }

  /**
   * Returns the same repository, except that it does not write the chunks for which `isStored` returns true.
   * Such a chunk may be damaged, so the caller must read it back.
   */
  skipping(isStored: (blob: Blob) => boolean): Repository {
    return new Repository(this.#locations, this.#hashing, isStored)
  }

  /**
   * Lists the manifests, newest first, except those that any location has withdrawn. `faults` has an entry
   * for each location and each manifest that cannot be read.
   *
   * @param probe a file from `withProbe`. A listing without it is a fault.
   */
  async list(probe?: string): Promise<{ found: Manifest[]; faults: Fault[] }> {
    const found = [] as Manifest[]
    const faults = [] as Fault[]

    const files = new Set<string>()
    for (const location of this.locations)
      for (const { file } of (await collectFault(faults, location.list('manifests'))) ?? []) files.add(file)
    if (probe !== undefined && !files.has(probe))
      faults.push(incompleteListing(this.first, `manifests/${probe}`))

    for (const id of files) {
      if (!HASH.test(id) || files.has(id + WITHDRAWN)) continue
      const manifest = await collectFault(faults, this.manifest(id))
      if (manifest !== undefined) found.push(manifest)
    }

    // Sort by block number first, because the clocks of two machines may differ.
    return {
      found: found.sort((a, b) => b.block.number - a.block.number || b.takenAtMs - a.takenAtMs),
      faults,
    }
  }

  /**
   * Like `list`, for a caller that deletes what no snapshot needs. It skips a damaged manifest, but fails if the
   * storage does not return one, because that snapshot may be intact.
   * @throws Fault snapshot/storage, snapshot/damaged
   */
  async listAll(): Promise<Manifest[]> {
    const { found, faults } = await this.list()
    const unanswered = faults.find(isUnanswered)
    if (unanswered !== undefined) throw unanswered
    return found
  }

  /**
   * Runs `work` while a *probe* exists: a file beside the manifests that sorts after them all. A listing that shows it
   * is current and complete, so pass the probe to `list`.
   * @param id distinguishes the probes of concurrent jobs
   */
  async withProbe<T>(id: string | number, work: (probe: string) => Promise<T>): Promise<T> {
    const probe = `probe-${id}`
    await this.first.put(manifestName(probe), Uint8Array.of(0))
    try {
      return await work(probe)
    } finally {
      await collectFault([], this.first.remove(manifestName(probe)))
    }
  }

  /**
   * Reads and verifies a manifest.
   * @throws Fault snapshot/damaged, snapshot/schema, snapshot/storage
   */
  manifest(id: string): Promise<Manifest> {
    return this.#read(manifestName(id), async (bytes) => decodeManifest(id, bytes))
  }

  /** Writes a snapshot's manifest, which makes the snapshot visible, and returns it as read back. */
  async publish(fields: Draft): Promise<Manifest> {
    const { id, bytes } = encodeManifest({ ...fields, id: undefined })
    await this.first.put(manifestName(id), bytes)
    return this.manifest(id)
  }

  /** Deletes a snapshot that may be wrong, and leaves a marker that also hides the copies of its manifest on replicas. */
  async withdraw(id: string): Promise<void> {
    await this.first.put(manifestName(id) + WITHDRAWN, Uint8Array.of(1))
    await this.first.remove(manifestName(id))
  }

  /** Reports whether a location that can be reached has withdrawn a snapshot. */
  async isWithdrawn(id: string): Promise<boolean> {
    const name = manifestName(id) + WITHDRAWN
    return (await Promise.all(this.locations.map((one) => collectFault([], one.get(name))))).some(Boolean)
  }

  /**
   * Reads a chunk and verifies its hash.
   * @throws Fault snapshot/damaged, snapshot/storage
   */
  get({ hash }: Pick<Blob, 'hash'>): Promise<Uint8Array> {
    return this.#read(chunkName(hash), async (bytes, { address }) => {
      if ((await this.#hashing.sha256(bytes)) === hash) return bytes
      throw new Fault('snapshot/damaged', `chunk ${hash} in ${address} does not match its hash`, { hash })
    })
  }

  /** Stores a chunk under its hash, unless `isStored` returns true for it. */
  async put(bytes: Uint8Array, isStored = this.#isStored): Promise<Blob> {
    const blob = { hash: await this.#hashing.sha256(bytes), bytes: bytes.length }
    if (!isStored?.(blob)) await this.first.put(chunkName(blob.hash), bytes)
    return blob
  }

  /**
   * Lists the chunks in all locations, and returns a membership test by name and size. An archived chunk
   * counts as absent. With `faults`, an unreachable location counts as empty.
   */
  async inventory(faults?: Fault[]): Promise<(blob: Blob) => boolean> {
    const lists = this.locations.map((location) =>
      faults ? collectFault(faults, location.list('chunks')) : location.list('chunks'),
    )
    const readable = (await Promise.all(lists)).flatMap((list = []) =>
      list.filter(({ isArchived }) => !isArchived),
    )
    const all = new Set(readable.map(({ file, bytes }) => `${file} ${bytes}`))
    return ({ hash, bytes }) => all.has(`${hash} ${bytes}`)
  }

  checksumOf(bytes: Uint8Array): number {
    return this.#hashing.checksum(bytes)
  }

  hashOf(bytes: Uint8Array): Promise<string> {
    return this.#hashing.sha256(bytes)
  }

  /** Streams the rows of a run, prefetching one chunk. */
  async *rows(run: Run): AsyncGenerator<Row[]> {
    let ahead: Promise<Uint8Array> | undefined
    for (const [i, chunk] of run.entries()) {
      const content = await (ahead ?? this.get(chunk))
      const next = run[i + 1]
      ahead = next && this.get(next)
      ahead?.catch(() => {}) // rethrown when it is awaited
      yield* rowsOfChunk(chunk, content, this.#hashing.checksum)
    }
  }

  /**
   * Streams the state of a snapshot, from above the key `after`. `layers` has the run with all rows first,
   * and then the runs of later changes, which override it.
   */
  state(layers: readonly Run[], after: Hex = '0x'): SortedRows {
    const streams = layers.map((run) => this.rows(run.filter(({ last }) => last > after)))
    return rowsAfter(after, withoutRemoved(mergeLayers(streams)))
  }

  /**
   * Writes sorted rows as chunks, with or without Bloom filters. Each chunk is appended to `run` once it is
   * stored.
   */
  async writeRun(stream: SortedRows, kind: IndexKind, run: Chunk[] = []): Promise<Run> {
    const { checksum, chunkBytesMax = CHUNK_BYTES_MAX } = this.#hashing
    let writer = new ChunkWriter(checksum, kind)
    const endChunk = async (): Promise<void> => {
      const finished = writer.finish()
      if (finished === undefined) return
      const { content, ...chunk } = finished
      run.push({ ...(await this.put(content)), ...chunk })
      writer = new ChunkWriter(checksum, kind)
    }

    for await (const rows of stream)
      for (const row of rows) if (writer.add(row) >= chunkBytesMax) await endChunk()
    await endChunk()
    return run
  }

  /**
   * Reads an object from the first location whose copy passes `check`, and returns the result of `check`. If that fails
   * and a peer was busy, it pauses and tries all locations again.
   */
  async #read<T>(name: string, check: (bytes: Uint8Array, location: ObjectStore) => Promise<T>): Promise<T> {
    if (!HASH.test(name.slice(name.indexOf('/') + 1)))
      throw new Fault('snapshot/damaged', `object name ${name} is not a hash`)

    for (let pauses = 0; ; pauses++) {
      const faults = [] as Fault[]
      const { locations } = this
      for (const location of locations) {
        const faultsBefore = faults.length
        const bytes = await collectFault(faults, location.get(name))
        const checked = bytes && (await collectFault(faults, check(bytes, location)))
        if (checked !== undefined) return checked
        if (faults.length > faultsBefore) location.reportDamage?.(name)
      }

      const busy = faults.find(({ code }) => code === 'snapshot/no-slot')
      if (busy && (await this.#locations.pause?.(pauses))) continue

      const where =
        locations.map(({ address }) => address).join(', ') || 'this replica, which has no --snapshots'
      throw (
        busy ??
        faults[0] ??
        new Fault('snapshot/damaged', `${name} is missing from ${where}`, { name, isMissing: true })
      )
    }
  }
}

/** Returns true if the storage has failed to return an object, as opposed to returning a damaged one. */
export function isUnanswered({ code, detail }: Fault): boolean {
  return code === 'snapshot/storage' || detail['isMissing'] === true
}

/** Creates the fault for a listing that lacks an object which has just been written. */
export function incompleteListing({ address }: ObjectStore, name: string): Fault {
  return new Fault(
    'snapshot/storage',
    `${address} does not list ${name}, which was just written: use storage whose listings are consistent`,
    { address },
  )
}

/**
 * Awaits `work`. If it throws a Fault, appends that to `faults` and returns undefined. Other errors
 * propagate.
 */
export async function collectFault<T>(faults: Fault[], work: Promise<T>): Promise<T | undefined> {
  try {
    return await work
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    faults.push(error)
    return undefined
  }
}

/**
 * Runs `work` on each item with bounded concurrency. After the first failure it starts no more items, waits
 * for the running ones, and throws that failure.
 */
export async function inParallel<T>(items: Iterable<T>, work: (item: T) => Promise<unknown>): Promise<void> {
  const left = items[Symbol.iterator]()
  const failures: unknown[] = []
  const worker = async (): Promise<void> => {
    for (let next = left.next(); !next.done && failures.length === 0; next = left.next())
      await work(next.value).catch((error: unknown) => failures.push(error))
  }
  await Promise.all(Array.from({ length: FETCH_CONCURRENCY }, worker))
  if (failures.length > 0) throw failures[0]
}
