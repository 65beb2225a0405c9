/** Copies the history that a replica lacks from snapshots and peers, newest first, and knows who else has it. */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Horizon } from '#base/lib/options.ts'
import { copySegment } from '#cluster/snapshot/repository/history.ts'
import { isOutsideLength } from '#store/sealed/window.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { chainsOf, topOf } from '#store/sealed/segment.ts'
import type { Catalog } from './catalog.ts'
import { soleHolder } from './copies.ts'
import type { LocalHistory } from './local-history.ts'
import type { Offer, Sources, Survey } from './sources.ts'
import type { StoreFacts } from './store-facts.ts'

/** The pause between two surveys while the replica is getting history from others, and otherwise. */
const SURVEY_MS = { busy: 1_000, idle: 30_000 }
/** How long a peer that does not answer is assumed to have what this replica lacks. */
const SILENCE_MS_MAX = 120_000
/** How long the chunks of a copy that has failed are kept for its next attempt. */
const RESUME_MS = 600_000

export interface CopierDeps {
  readonly local: LocalHistory
  readonly catalog: Catalog
  readonly sources: Sources
  readonly spareBytes: () => number
  readonly clock: Clock
  readonly log: Logger
}

export interface Offered {
  readonly offer: Offer
  readonly segment: SealedSegment
}

export class Copier {
  /** The index hashes of segments that are known to be wrong. */
  readonly refuted = new Set<string>()

  readonly #window: Horizon
  /** The default window has no history from before the feed, unless an operator has asked for that. */
  readonly #isDefaultWindow: boolean
  readonly #deps: CopierDeps
  #survey: Survey | undefined
  #surveyedMs = Number.NEGATIVE_INFINITY
  /** When a survey last had an answer from every peer. */
  #completeMs: number
  #failingSinceMs: number | undefined

  constructor(
    { window, isDefaultWindow }: { readonly window: Horizon; readonly isDefaultWindow: boolean },
    deps: CopierDeps,
  ) {
    this.#window = window
    this.#isDefaultWindow = isDefaultWindow
    this.#deps = deps
    this.#completeMs = deps.clock.nowMs()
  }

  /** The offers of the last survey, or undefined before the first. */
  get offers(): readonly Offer[] | undefined {
    return this.#survey?.offers
  }

  /** Reports whether unused chunks may belong to a copy that is to be resumed. */
  hasPartialCopy(): boolean {
    return this.#deps.clock.nowMs() - (this.#failingSinceMs ?? Number.NEGATIVE_INFINITY) < RESUME_MS
  }

  surveySoon(): void {
    this.#surveyedMs = Number.NEGATIVE_INFINITY
  }

  /** @param options.isUrgent true while the replica waits for a source */
  async surveyIfDue(facts: StoreFacts, { isUrgent }: { readonly isUrgent: boolean }): Promise<void> {
    const { local, sources, clock } = this.#deps
    const wantsOlder = facts.isUpgraded && local.bottom(facts) > facts.wantedFrom && local.hasRoomFor(0)
    const isBusy =
      isUrgent || this.#survey?.isImporting || (wantsOlder && (this.#isWaiting() || this.isPromised(facts)))
    if (this.#survey && clock.nowMs() - this.#surveyedMs < SURVEY_MS[isBusy ? 'busy' : 'idle']) return

    // A peer seals whole ranges by itself. Ask it to seal the part of a range that this replica cannot.
    const cutAt = wantsOlder ? local.bottom(facts) : undefined
    const relists = this.#failingSinceMs !== undefined || this.#surveyedMs === Number.NEGATIVE_INFINITY
    this.#survey = (await sources.survey(facts.feed, { cutAt, relists })) ?? this.#survey
    this.#surveyedMs = clock.nowMs()
    if (this.#survey?.isComplete) this.#completeMs = this.#surveyedMs
  }

  /** Reports whether a source has the history below the replica's own, or is going to seal it. */
  isPromised(facts: StoreFacts): boolean {
    const bottom = this.#deps.local.bottom(facts)
    const continues = ({ first, last }: SealedSegment): boolean => first <= bottom && bottom <= last.number
    return (this.offers ?? []).some(
      ({ from, canSeal, segments }) => from < bottom && (canSeal || segments.some(continues)),
    )
  }

  /**
   * Returns the only source of the oldest history that the replica lacks, or undefined if there is no such history.
   * Returns `unknown` if it may lack history, and not every peer has said what it has.
   */
  soleHolder(facts: StoreFacts): Offer | 'unknown' | undefined {
    const { local } = this.#deps
    const isFull = !local.hasRoomFor(this.#candidates(facts)[0]?.segment.bytes ?? 0)
    const wantedFrom = isFull ? Math.max(facts.wantedFrom, local.bottom(facts)) : facts.wantedFrom

    // A peer of release 0.4.0 never answers.
    if (this.#survey?.isComplete === false && !facts.isUpgraded) return undefined
    const holder = soleHolder(this.offers ?? [], { ...facts, wantedFrom })

    const mayLack = facts.servedFrom > Math.max(wantedFrom, this.#isDefaultWindow ? facts.feedStart : 0) + 1
    return holder ?? (this.#isWaiting() && mayLack ? 'unknown' : undefined)
  }

  /** Reports whether a peer has yet to answer, and has not been silent for long. */
  #isWaiting(): boolean {
    const silentMs = this.#deps.clock.nowMs() - this.#completeMs
    return this.#survey === undefined || (!this.#survey.isComplete && silentMs < SILENCE_MS_MAX)
  }

  /** Reports whether a source has all blocks of a segment, but in other segments. */
  hasElsewhere({ first, last, index }: SealedSegment): boolean {
    return (this.offers ?? []).some(
      ({ segments }) =>
        !segments.some((other) => other.index.hash === index.hash) &&
        chainsOf(segments).some(
          (chain) => (chain[0] as SealedSegment).first <= first && topOf(chain) >= last.number,
        ),
    )
  }

  /** Returns the segment to copy next, if there is one. */
  next(facts: StoreFacts): Offered | undefined {
    return this.#candidates(facts).find(({ segment }) => this.#deps.local.hasRoomFor(segment.bytes))
  }

  /** Copies one segment. Returns false if there is none to copy. */
  async step(facts: StoreFacts): Promise<boolean> {
    const { catalog, log } = this.#deps
    const next = this.next(facts)
    if (next === undefined) {
      this.#failingSinceMs = undefined
      return false
    }

    const { offer, segment } = next
    await this.fetch(next)
    await catalog.put(segment, catalog.isInDoubt ? 'suspect' : 'served')
    log.info('copied state history', { first: segment.first, last: segment.last.number, from: offer.name })
    return true
  }

  /** Downloads a segment's chunks, from the source that offers it or from any other that has them. */
  async fetch({ offer, segment }: Offered): Promise<void> {
    const { catalog, spareBytes, clock } = this.#deps
    if (segment.bytes > spareBytes())
      throw new Fault(
        'store/disk-low',
        `a segment of ${segment.bytes} bytes does not fit above --min-free-disk`,
      )

    const { repository } = catalog
    const locations = new Set([offer, ...(this.offers ?? [])].flatMap((one) => one.locations))
    this.#failingSinceMs ??= clock.nowMs()
    catalog.noteGarbage()
    await copySegment(segment, {
      from: repository.withFallback(repository.at([...locations])),
      to: repository,
    })
    this.#failingSinceMs = undefined
  }

  /** Lists the segments on offer that continue the chain downwards, the most complete and then the widest first. */
  #candidates(facts: StoreFacts): Offered[] {
    const { local, catalog } = this.#deps
    const bottom = local.bottom(facts, catalog.isInDoubt ? catalog.at('suspect') : [])
    if (bottom <= facts.windowFrom) return []

    const isWanted = (segment: SealedSegment): boolean =>
      segment.first <= bottom &&
      bottom <= segment.last.number &&
      !isOutsideLength(segment, this.#window, facts.head) &&
      !this.refuted.has(segment.index.hash)
    return (this.offers ?? [])
      .flatMap((offer) => offer.segments.filter(isWanted).map((segment) => ({ offer, segment })))
      .sort((a, b) => a.segment.unknown - b.segment.unknown || a.segment.first - b.segment.first)
  }
}
