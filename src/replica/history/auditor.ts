/**
 * Checks sealed history against the state root: where a peer's segment differs from the own one, before suspect
 * segments are served again, and once a week. After a failed check the catalog is *in doubt*, and whatever is copied is
 * suspect too, because a snapshot or a peer may have taken the wrong segment over.
 */
import type { Logger } from '#base/io/logger.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { type Chain, hashesOf, isInGapOf } from '#store/sealed/segment.ts'
import type { Catalog } from './catalog.ts'
import { hasRightRoot, type OldStateDeps } from './check-root.ts'
import type { Copier } from './copier.ts'
import { firstDifference } from './first-difference.ts'
import type { StoreFacts } from './store-facts.ts'

const WEEK_MS = 7 * 86_400_000
const WEEKLY_LOAD_PERCENT = 25
/** The pause after a weekly check is at least this many times as long as the check. */
const PAUSE_PER_CHECK = 10

export interface AuditorDeps extends OldStateDeps {
  readonly catalog: Catalog
  readonly copier: Copier
  readonly log: Logger
}

export class Auditor {
  readonly #deps: AuditorDeps
  /** The index hashes of the chain of suspect segments that has failed its check. */
  #failed: string | undefined
  /** When the next weekly check is due, in Unix milliseconds. */
  #dueAtMs: number | undefined

  constructor(deps: AuditorDeps) {
    this.#deps = deps
  }

  /** True while the replica has history that is known to be wrong. */
  get hasWrongHistory(): boolean {
    return this.#failed !== undefined && this.#deps.catalog.at('suspect').length > 0
  }

  /** Finds a source's segment that has the same blocks as an own one but other content, and keeps the better one. */
  async compare(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, copier, local, clock, log } = this.#deps
    const rival = (copier.offers ?? [])
      .flatMap((offer) => offer.segments.map((segment) => ({ offer, segment })))
      .flatMap((theirs) => catalog.at('served').map((own) => ({ ...theirs, own })))
      .find(({ own, segment }) => isRival(own, segment) && !copier.refuted.has(segment.index.hash))
    if (rival === undefined || !facts.isVerified) return false

    const { offer, segment, own } = rival
    if (segment.unknown < own.unknown) {
      await copier.fetch(rival)
      await catalog.put(segment, 'served')
      await catalog.remove(own)
      return true
    }

    const fields = { first: own.first, last: own.last.number, source: offer.name }
    log.warn('sealed history differs from that of another member: checking it against the state root', fields)
    local.withhold(own)
    try {
      await local.publish()
      await copier.fetch(rival)

      const slices = new TimeSlices(clock, signal)
      const from = Math.max(facts.chainFrom, facts.windowFrom)
      const number = await firstDifference([own, segment], from, {
        ...this.#deps,
        repository: catalog.repository,
        slices,
      })
      if (number === undefined || (await hasRightRoot({ number, below: [] }, this.#deps, { signal }))) {
        copier.refuted.add(segment.index.hash)
        log.info('the own sealed history has passed the check', fields)
        return true
      }

      // Take the other segment, but serve it only once it has passed a check too.
      log.error('the own sealed history was wrong: replacing it', { ...fields, block: number })
      copier.refuted.add(own.index.hash)
      await this.#doubt([segment])
      await catalog.remove(own)
      return true
    } finally {
      local.withhold(undefined)
    }
  }

  /** Serves the suspect segments that continue the chain, if the oldest state that they yield is right. */
  async checkSuspects(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, copier, local } = this.#deps
    const all = catalog.at('suspect')
    if (catalog.isInDoubt && all.length === 0 && copier.next(facts) === undefined)
      await catalog.setDoubt('cleared')

    const suspects = local.chain(facts, all).filter((one) => catalog.stageOf(one) === 'suspect')
    if (suspects.length === 0 || !facts.isVerified) return false
    if (hashesOf(suspects) === this.#failed) return this.#makeRoom(suspects)

    const number = oldestCheckable(suspects, facts)
    if (number === undefined) return false

    const isRight = await hasRightRoot({ number, below: suspects }, this.#deps, { signal })
    this.#failed = isRight ? undefined : hashesOf(suspects)
    if (isRight) for (const segment of suspects) await catalog.put(segment, 'served')
    else await this.#doubt([])
    return true
  }

  /** Checks the oldest served state, if that is due. It may take days, so it runs beside the other steps. */
  async checkWeekly(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, local, clock, log } = this.#deps
    const startMs = clock.wallMs()
    this.#dueAtMs ??= ((await catalog.flagSetAtMs('checked')) ?? Number.NEGATIVE_INFINITY) + WEEK_MS
    if (startMs < this.#dueAtMs || !facts.isVerified) return false

    const chain = local.chain(facts)
    if (chain.length === 0) return false

    // Record the attempt first, so that one which cannot end is not repeated. A new history only begins its first week.
    const isCheckable = Number.isFinite(this.#dueAtMs) && chain.every(({ unknown }) => unknown === 0)
    await catalog.setFlag('checked')
    this.#dueAtMs = startMs + WEEK_MS
    const number = isCheckable ? oldestCheckable(chain, facts) : undefined
    if (number === undefined) return false

    if (
      !(await hasRightRoot({ number, below: [] }, this.#deps, { loadPercent: WEEKLY_LOAD_PERCENT, signal }))
    ) {
      log.error('the sealed history does not match the state root: it is no longer served', { block: number })
      await this.#doubt(catalog.at('served'))
    }
    this.#dueAtMs = Math.max(this.#dueAtMs, startMs + PAUSE_PER_CHECK * (clock.wallMs() - startMs))
    return false
  }

  async #doubt(segments: Chain): Promise<void> {
    const { catalog, local } = this.#deps
    await catalog.setDoubt('set')
    for (const segment of segments) await catalog.put(segment, 'suspect')
    local.noteCorrection()
  }

  /** Removes those segments of a wrong chain for which a source has others. Returns false if there are none. */
  async #makeRoom(suspects: Chain): Promise<boolean> {
    const { catalog, copier } = this.#deps
    const replaceable = suspects.filter((segment) => copier.hasElsewhere(segment))
    for (const segment of replaceable) {
      copier.refuted.add(segment.index.hash)
      await catalog.remove(segment)
    }
    return replaceable.length > 0
  }
}

/** Reports whether a source's segment has the blocks of an own one, and is more complete or contradicts it. */
function isRival(own: SealedSegment, other: SealedSegment): boolean {
  const hasSameBlocks = own.first === other.first && own.last.hash === other.last.hash
  const contradicts = own.unknown === 0 && other.unknown === 0
  return hasSameBlocks && own.index.hash !== other.index.hash && (other.unknown < own.unknown || contradicts)
}

/** Returns the oldest block at which the state that these segments yield can be compared with a header, if any. */
function oldestCheckable(segments: Chain, { chainFrom, wantedFrom }: StoreFacts): number | undefined {
  const first = segments[0] as SealedSegment
  let number = Math.max(first.first - 1, wantedFrom)

  // Wait for the blocks that are being fetched, but do without the oldest, which only a node may have.
  if (chainFrom > number + 1) return undefined
  for (number = Math.max(number, chainFrom); isInGapOf(segments, number);) number++
  return number
}
