/**
 * Fetches damaged chunks of the sealed history again. If the sources have that history only in other segments, it gives
 * up the damaged one, so that those are copied. Without a source, the segment's intact pages are still served.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import { chunkName, type SealedSegment } from '#store/chunks/manifest.ts'
import type { Catalog } from './catalog.ts'
import type { Copier } from './copier.ts'

const RETRY_MS = 5_000

export interface RepairerDeps {
  readonly catalog: Catalog
  readonly copier: Copier
  /** Returns the names of the chunks that readers or the scrub have found damaged since the last call. */
  readonly takeDamaged: () => readonly string[]
  readonly clock: Clock
  readonly log: Logger
}

export class Repairer {
  readonly #deps: RepairerDeps
  readonly #reported = new Set<string>()
  /** The index hash of the segment of each chunk that no source has replaced yet. */
  #unrepaired = new Map<string, string>()
  #retryAtMs = 0

  constructor(deps: RepairerDeps) {
    this.#deps = deps
  }

  /** The name of a chunk that stays damaged, if there is any. */
  get damaged(): string | undefined {
    return this.#unrepaired.keys().next().value
  }

  isDamaged({ index }: SealedSegment): boolean {
    return this.#unrepaired.values().some((hash) => hash === index.hash)
  }

  /** Treats the chunks that a power cut or an operator has removed as damaged. */
  async findMissing(): Promise<void> {
    const { catalog } = this.#deps
    const isStored = await catalog.repository.inventory()
    for (const segment of catalog.all()) {
      const blobs = await catalog.blobsOf(segment)
      for (const blob of blobs)
        if (!isStored(blob) || blobs.length === 1) this.#reported.add(chunkName(blob.hash))
    }
  }

  async step(): Promise<void> {
    const { catalog, copier, takeDamaged, clock, log } = this.#deps
    const { repository } = catalog
    for (const name of takeDamaged()) if (!this.#unrepaired.has(name)) this.#reported.add(name)
    if (this.#reported.size === 0 && (this.#unrepaired.size === 0 || clock.nowMs() < this.#retryAtMs)) return

    const remote = repository.at((copier.offers ?? []).flatMap(({ locations }) => locations))
    const unrepaired = new Map<string, string>()
    for (const segment of catalog.all())
      for (const blob of await catalog.blobsOf(segment)) {
        const name = chunkName(blob.hash)
        const isReported = this.#reported.has(name) || this.#unrepaired.has(name)
        if (!isReported || (await collectFault([], repository.get(blob)))) continue

        const bytes = await collectFault([], remote.get(blob))
        if (bytes !== undefined) {
          await repository.put(bytes)
        } else if (catalog.stageOf(segment) === 'imported' || copier.hasElsewhere(segment)) {
          // Remove the chunk too, because a copy would take it for intact.
          await catalog.remove(segment)
          await repository.first.remove(name)
          copier.surveySoon()
        } else {
          unrepaired.set(name, segment.index.hash)
          continue
        }
        log.warn('replacing a damaged chunk of the state history', { name })
      }

    if (this.#reported.size > 0 && unrepaired.size > 0) copier.surveySoon()
    this.#reported.clear()
    this.#unrepaired = unrepaired
    this.#retryAtMs = clock.nowMs() + RETRY_MS
  }
}
