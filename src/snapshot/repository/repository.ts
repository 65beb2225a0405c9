/**
 * Snapshots as objects: `chunks/HASH` and `manifests/ID`. Each object is checked against its name when it is read. A
 * manifest is written last, so a snapshot is there whole or not at all.
 */
import { Fault } from '#lib/fault.ts'
import type { Row } from '#io/storage/key-value.ts'
import type { Objects } from '#io/storage/objects.ts'
import { CHUNK_BYTES_MAX } from '#snapshot/limits.ts'
import { type Blob, type Checksum, type Chunk, ChunkWriter, rowsOfChunk } from '#store/chunks/chunk.ts'
import { chunkName, decodeManifest, encodeManifest, type Manifest, type Run } from '#store/chunks/manifest.ts'
import { overlay, type SortedRows, withoutRemoved } from '#store/chunks/sorted-rows.ts'

/** Chunks that a process fetches concurrently. Those that reads have missed go first. */
const FETCH_CONCURRENCY = 4
/** Other names are those of unfinished writes. */
const HASH = /^[0-9a-f]{64}$/

export interface Hashing {
  readonly sha256: (bytes: Uint8Array) => Promise<string>
  readonly checksum: Checksum
  readonly chunkBytesMax?: number
}

/** The files of an execution client after a clean stop. */
export interface ClientCopy {
  readonly id: string
  readonly name: string
  readonly takenAtMs: number
  /** Just before the stop, if the client was asked. `atMs` is the block's time. */
  readonly head?: { readonly chainId: string; readonly number: number; readonly atMs: number } | undefined
  readonly files: readonly { readonly path: string; readonly mode: number; readonly blobs: readonly Blob[] }[]
}

interface Kinds {
  readonly manifests: Manifest
  readonly clients: ClientCopy
}

/** A replica's places. Members of the overlay come and go, and a peer may admit no more replicas. */
export interface ChangingPlaces {
  readonly now: () => readonly Objects[]
  /** Waits before busy peers are asked again. False if a read that has paused so often must fail. */
  readonly pause?: ((pauses: number) => Promise<boolean>) | undefined
}

export class Repository {
  readonly #places: ChangingPlaces
  readonly #hashing: Hashing
  readonly #isThere: ((blob: Blob) => boolean) | undefined

  /** @param places are read in this order. Only the first one is written. */
  constructor(
    places: readonly Objects[] | ChangingPlaces,
    hashing: Hashing,
    isThere?: (blob: Blob) => boolean,
  ) {
    this.#isThere = isThere
    this.#places = 'now' in places ? places : { now: () => places }
    this.#hashing = hashing
  }

  get places(): readonly Objects[] {
    return this.#places.now()
  }

  get first(): Objects {
    return this.places[0] as Objects
  }

  /** Asks the other repository for what this one cannot give. */
  before(other: Repository): Repository {
    const now = () => [...this.places, ...other.places]
    return new Repository({ now, pause: other.#places.pause }, this.#hashing)
  }

  /** The same repository, which writes no chunk that it has now. Such a chunk may be damaged, so read it back. */
  async skippingStock(): Promise<Repository> {
    return new Repository(this.#places, this.#hashing, await this.stock())
  }

  /** Newest first. `faults` has one for each place and each manifest that cannot be read. */
  async list<K extends keyof Kinds>(kind: K): Promise<{ found: Kinds[K][]; faults: Fault[] }> {
    const [found, faults, ids] = [[] as Kinds[K][], [] as Fault[], new Set<string>()]
    for (const place of this.places)
      for (const { file } of (await noting(faults, place.list(kind))) ?? [])
        if (HASH.test(file)) ids.add(file)
    for (const id of ids) {
      const manifest = await noting(faults, this.manifest(kind, id))
      if (manifest !== undefined) found.push(manifest)
    }
    // Blocks first, because the clocks of two machines may differ.
    const numberOf = (one: Manifest | ClientCopy): number => ('block' in one ? one.block.number : 0)
    return { found: found.sort((a, b) => numberOf(b) - numberOf(a) || b.takenAtMs - a.takenAtMs), faults }
  }

  /** @throws Fault snapshot/damaged, snapshot/schema, snapshot/storage */
  manifest<K extends keyof Kinds>(kind: K, id: string): Promise<Kinds[K]> {
    return this.#read(`${kind}/${id}`, async (bytes) => decodeManifest<Kinds[K]>(id, bytes))
  }

  async publish<K extends keyof Kinds>(kind: K, fields: Omit<Kinds[K], 'id'>): Promise<Kinds[K]> {
    const { id, bytes } = encodeManifest({ ...fields, id: undefined })
    await this.first.put(`${kind}/${id}`, bytes)
    return this.manifest(kind, id)
  }

  /** @throws Fault snapshot/damaged, snapshot/storage */
  get({ hash }: Pick<Blob, 'hash'>): Promise<Uint8Array> {
    return this.#read(chunkName(hash), async (bytes, { address }) => {
      if ((await this.#hashing.sha256(bytes)) === hash) return bytes
      throw new Fault('snapshot/damaged', `the chunk ${hash} in ${address} has another hash`, { hash })
    })
  }

  /** @param isThere skips the write */
  async put(bytes: Uint8Array, isThere = this.#isThere): Promise<Blob> {
    const blob = { hash: await this.#hashing.sha256(bytes), bytes: bytes.length }
    if (!isThere?.(blob)) await this.first.put(chunkName(blob.hash), bytes)
    return blob
  }

  /** Tells which chunks the places have now, by name and size. With `faults`, a place that is away has none. */
  async stock(faults?: Fault[]): Promise<(blob: Blob) => boolean> {
    const lists = this.places.map((place) =>
      faults ? noting(faults, place.list('chunks')) : place.list('chunks'),
    )
    const all = new Set(
      (await Promise.all(lists)).flatMap((list = []) => list.map(({ file, bytes }) => `${file} ${bytes}`)),
    )
    return ({ hash, bytes }) => all.has(`${hash} ${bytes}`)
  }

  hashOf(bytes: Uint8Array): Promise<string> {
    return this.#hashing.sha256(bytes)
  }

  /** Fetches one chunk ahead. */
  async *rows(run: Run): AsyncGenerator<Row[]> {
    let ahead: Promise<Uint8Array> | undefined
    for (const [i, chunk] of run.entries()) {
      const content = await (ahead ?? this.get(chunk))
      const next = run[i + 1]
      ahead = next && this.get(next)
      ahead?.catch(() => {}) // thrown when its turn comes
      yield* rowsOfChunk(chunk, content, this.#hashing.checksum)
    }
  }

  /** The state that a base and its layers make together. */
  state(layers: readonly Run[]): SortedRows {
    return withoutRemoved(overlay(layers.map((run) => this.rows(run))))
  }

  async writeRun(stream: SortedRows, filters: 'filters' | 'none'): Promise<Run> {
    const { checksum, chunkBytesMax = CHUNK_BYTES_MAX } = this.#hashing
    const run: Chunk[] = []
    let writer = new ChunkWriter(checksum, filters)
    const endChunk = async (): Promise<void> => {
      const finished = writer.finish()
      if (finished === undefined) return
      const { content, ...chunk } = finished
      run.push({ ...(await this.put(content)), ...chunk })
      writer = new ChunkWriter(checksum, filters)
    }
    for await (const rows of stream)
      for (const row of rows) if (writer.add(row) >= chunkBytesMax) await endChunk()
    await endChunk()
    return run
  }

  async #read<T>(name: string, check: (bytes: Uint8Array, place: Objects) => Promise<T>): Promise<T> {
    if (!HASH.test(name.slice(name.indexOf('/') + 1)))
      throw new Fault('snapshot/damaged', `${name} is no hash`)
    for (let pauses = 0; ; pauses++) {
      const [faults, { places }] = [[] as Fault[], this]
      for (const place of places) {
        const bytes = await noting(faults, place.get(name))
        const checked = bytes && (await noting(faults, check(bytes, place)))
        if (checked !== undefined) return checked
      }
      const busy = faults.find(({ code }) => code === 'snapshot/no-slot')
      if (busy && (await this.#places.pause?.(pauses))) continue
      const where =
        places.map(({ address }) => address).join(', ') || 'this replica, which has no --snapshots'
      throw busy ?? faults[0] ?? new Fault('snapshot/damaged', `${name} is missing in ${where}`, { name })
    }
  }
}

/** Undefined after a Fault, which is added to `faults`. */
export async function noting<T>(faults: Fault[], work: Promise<T>): Promise<T | undefined> {
  try {
    return await work
  } catch (thrown) {
    if (!(thrown instanceof Fault)) throw thrown
    faults.push(thrown)
    return undefined
  }
}

/** Works on a few items at a time. After the first failure no further one begins. */
export async function inParallel<T>(items: Iterable<T>, work: (item: T) => Promise<unknown>): Promise<void> {
  const left = items[Symbol.iterator]()
  const failures: unknown[] = []
  const lane = async (): Promise<void> => {
    for (let next = left.next(); !next.done && failures.length === 0; next = left.next())
      await work(next.value).catch((thrown: unknown) => failures.push(thrown))
  }
  await Promise.all(Array.from({ length: FETCH_CONCURRENCY }, lane))
  if (failures.length > 0) throw failures[0]
}
