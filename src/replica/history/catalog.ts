/**
 * The sealed segments in a replica's directory. They are kept apart from the store, so that they outlive a store
 * that is replaced. Each has a record, `segments/HASH`, which is written after its chunks and deleted before them. A kill
 * therefore leaves only whole segments, and chunks that `collectGarbage` deletes.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { chunksOf } from '#cluster/snapshot/repository/history.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import type { Blob } from '#store/chunks/chunk.ts'
import { chunkName, type SealedSegment } from '#store/chunks/manifest.ts'

const FORMAT = 'segment 1'
/** How long an unused chunk is kept, because views of earlier commits and other replicas may still read it. */
const GRACE_MS = 10_000
const IMPORT_PERMISSIONS = ['import', 'import-if-unopposed'] as const

/**
 * Only `served` segments are read by callers and copied by peers. The others await a check of the state root: they
 * are `imported` from a node, or `suspect` because the replica has had a wrong state since it sealed them.
 */
export type Stage = 'served' | 'imported' | 'suspect'

/**
 * The facts that the directory records by the existence of a file. `import` is the operator's permission to import, and
 * `import-if-unopposed` that of a new store (import/importer.ts).
 */
export type Flag = 'import' | 'import-if-unopposed' | 'checked' | 'doubt' | `disputed-${number}`

/** The records and flags of one directory. Call `load` before its segments are listed. */
export class Catalog {
  /** The directory's chunks. */
  readonly repository: Repository
  /** True from a failed check of the state root until no segment is suspect (auditor.ts). */
  isInDoubt = false
  readonly #clock: Pick<Clock, 'nowMs'>

  readonly #records = new Map<string, { readonly segment: SealedSegment; readonly stage: Stage }>()
  /** When each unused chunk was first seen to be so. */
  #unusedSinceMs = new Map<string, number>()
  #mayHaveGarbage = true

  constructor(repository: Repository, clock: Pick<Clock, 'nowMs'>) {
    this.repository = repository
    this.#clock = clock
  }

  /** Reads the records. It deletes damaged ones, whose segments are then copied again like any that are missing. */
  async load(log: Logger): Promise<void> {
    const objects = this.repository.first
    this.isInDoubt = (await this.flagSetAtMs('doubt')) !== undefined

    for (const { file } of await objects.list('segments')) {
      const text = decodeChecked(await objects.get(`segments/${file}`), FORMAT)
      const record = text === undefined ? undefined : JSON.parse(text)
      if (record?.segment.index.hash === file) {
        this.#records.set(file, record)
        continue
      }

      // A name with a dot is that of an unfinished write.
      if (!file.includes('.')) log.warn('deleting the damaged record of a sealed segment', { file })
      await objects.remove(`segments/${file}`)
    }
  }

  /** Lists the segments at these stages. */
  at(...stages: readonly Stage[]): SealedSegment[] {
    return [...this.#records.values()]
      .filter(({ stage }) => stages.includes(stage))
      .map(({ segment }) => segment)
  }

  all(): SealedSegment[] {
    return this.at('served', 'imported', 'suspect')
  }

  stageOf({ index }: SealedSegment): Stage | undefined {
    return this.#records.get(index.hash)?.stage
  }

  /** Records a segment whose chunks are stored, or moves one to another stage. */
  async put(segment: SealedSegment, stage: Stage): Promise<void> {
    const record = { segment, stage }
    await this.repository.first.put(
      `segments/${segment.index.hash}`,
      encodeChecked(JSON.stringify(record), FORMAT),
    )
    this.#records.set(segment.index.hash, record)
  }

  async remove({ index }: SealedSegment): Promise<void> {
    this.#records.delete(index.hash)
    this.#mayHaveGarbage = true
    await this.repository.first.remove(`segments/${index.hash}`)
  }

  /** Returns when a flag was set, in Unix milliseconds, or undefined if it is not set. */
  async flagSetAtMs(flag: Flag): Promise<number | undefined> {
    return (await this.repository.first.list('flags')).find(({ file }) => file === flag)?.writtenAtMs
  }

  async setFlag(flag: Flag, state: 'set' | 'cleared' = 'set'): Promise<void> {
    const objects = this.repository.first
    await (state === 'set' ? objects.put(`flags/${flag}`, Uint8Array.of(1)) : objects.remove(`flags/${flag}`))
  }

  /** Returns the stronger of the permissions to import, or undefined if neither is set. */
  async importPermission(): Promise<Flag | undefined> {
    const flags = await this.repository.first.list('flags')
    return IMPORT_PERMISSIONS.find((flag) => flags.some(({ file }) => file === flag))
  }

  async forbidImport(): Promise<void> {
    for (const flag of IMPORT_PERMISSIONS) await this.setFlag(flag, 'cleared')
  }

  async setDoubt(state: 'set' | 'cleared'): Promise<void> {
    this.isInDoubt = state === 'set'
    await this.setFlag('doubt', state)
  }

  /** Lists a segment's files, or only its index if that cannot be read. */
  async blobsOf(segment: SealedSegment): Promise<Blob[]> {
    return [segment.index, ...((await collectFault([], chunksOf(segment, this.repository))) ?? [])]
  }

  /** Notes that a failed task may have left chunks behind. */
  noteGarbage(): void {
    this.#mayHaveGarbage = true
  }

  /**
   * Deletes the chunks that have been unused for a while. No segment may be written meanwhile.
   *
   * @param inUse segments that the store still lists
   */
  async collectGarbage(inUse: readonly SealedSegment[]): Promise<void> {
    const nowMs = this.#clock.nowMs()
    const isDue = (sinceMs: number): boolean => nowMs - sinceMs >= GRACE_MS
    if (!this.#mayHaveGarbage && !this.#unusedSinceMs.values().some(isDue)) return

    // Fail if an index cannot be read, because the chunks that it lists would be deleted.
    const used = new Set<string>()
    for (const segment of new Map([...this.all(), ...inUse].map((one) => [one.index.hash, one])).values())
      for (const { hash } of [segment.index, ...(await chunksOf(segment, this.repository))]) used.add(hash)
    this.#mayHaveGarbage = inUse.some((segment) => this.stageOf(segment) === undefined)

    const unused = new Map<string, number>()
    for (const { file } of await this.repository.first.list('chunks')) {
      if (used.has(file)) continue
      const sinceMs = this.#unusedSinceMs.get(file) ?? nowMs
      if (isDue(sinceMs)) await this.repository.first.remove(chunkName(file))
      else unused.set(file, sinceMs)
    }
    this.#unusedSinceMs = unused
  }
}
