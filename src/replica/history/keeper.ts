/**
 * The keeper of a replica's sealed state history (docs/internals/history.md). It runs two loops. One seals, prunes and
 * publishes (local-history.ts). The other takes the long steps, one at a time and the most urgent first:
 *
 * 1. It repairs a damaged chunk.
 * 2. It settles a difference between its own segment and a peer's.
 * 3. It copies the next older segment from a snapshot or a peer.
 * 4. It merges segments.
 * 5. It checks suspect segments, and once a week the served ones, against the state root.
 * 6. It imports older history from a node (import/importer.ts).
 *
 * Each step ends with one write to the catalog, so a kill only repeats it.
 */
import { createProblemLog } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { Fault } from '#base/lib/fault.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { copySegment, putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import { isOutsideLength } from '#replica/sync/follow/state-history.ts'
import { bytesOf, chunkName, type SealedSegment } from '#store/chunks/manifest.ts'
import type { OpenChain } from '#store/sealed/sealed-history.ts'
import { type Chain, chainsOf, isInGapOf } from '#store/sealed/segment.ts'
import { mergedDraft, mergeSegmentRows } from '#store/sealed/segment-builder.ts'
import type { Stage } from './catalog.ts'
import { hasRightRoot } from './check-root.ts'
import { soleHolder } from './copies.ts'
import { firstDifference } from './first-difference.ts'
import { Importer, type ImporterDeps } from './import/importer.ts'
import { type HistorySettings, LocalHistory, type LocalHistoryDeps } from './local-history.ts'
import { nextMerge } from './merge-plan.ts'
import type { Listing, Offer, Sources, Survey } from './sources.ts'
import type { StoreFacts } from './store-facts.ts'

/** The width of a new segment. On mainnet it has 200,000 changes, which are sorted in memory. */
export const SEGMENT_BLOCKS = 128
const TICK_MS = 1_000
/** The pause between two surveys while the replica is getting history from others, and otherwise. */
const SURVEY_MS = { busy: 1_000, idle: 30_000 }
const RETRY_MS = 5_000
const WEEK_MS = 7 * 86_400_000
const WEEKLY_LOAD_PERCENT = 25

const HISTORY_CONDITIONS = [
  'history/single-copy',
  'history/damaged',
  'history/import-stopped',
  'feed/old-schema',
] as const
type HistoryCondition = (typeof HISTORY_CONDITIONS)[number]

export interface KeeperDeps extends LocalHistoryDeps {
  readonly sources: Sources
  readonly openChain: OpenChain
  /** Returns the names of the chunks that readers or the scrub have found damaged since the last call. */
  readonly takeDamaged: () => readonly string[]
  /** Absent if the replica cannot import. */
  readonly nodes?: ImporterDeps['nodes'] | undefined
  readonly meter: Meter
  readonly condition: { set(value: number, labels: { readonly code: HistoryCondition }): void }
}

export class Keeper {
  readonly #settings: HistorySettings
  readonly #deps: KeeperDeps
  readonly #local: LocalHistory
  readonly #importer: Importer | undefined
  readonly #conditions: Conditions<HistoryCondition>
  readonly #bytesGauge: { set(value: number): void }

  #isLoaded = false
  #survey: Survey | undefined
  #surveyedMs = Number.NEGATIVE_INFINITY
  #hasCopyFailed = false
  /** The damaged chunks that no source has replaced yet, and when to try again. */
  readonly #damaged = new Set<string>()
  #repairAtMs = 0
  /** The index hashes of peers' segments that have lost against the own, and of suspect ones that are wrong. */
  readonly #refuted = new Set<string>()
  /** When the served segments last had their root checked, in Unix milliseconds. */
  #checkedAtMs: number | undefined

  constructor(settings: HistorySettings & { readonly loadPercent: number }, deps: KeeperDeps) {
    const { nodes, sharedStatus, meter, log } = deps
    this.#settings = settings
    this.#deps = deps
    this.#local = new LocalHistory(settings, deps)

    const conditions = createConditions(HISTORY_CONDITIONS, {
      log,
      gauge: deps.condition,
      changed: sharedStatus.setHistoryConditions,
    })
    this.#conditions = conditions
    this.#importer = nodes && new Importer(settings, { ...deps, nodes, local: this.#local, conditions })
    this.#bytesGauge = meter.gauge(
      'drover_replica_sealed_history_bytes',
      'Disk space of the sealed state history.',
    )
  }

  /** Runs until the signal is aborted. The applier must have opened the store. */
  async run(signal: AbortSignal): Promise<void> {
    await this.#deps.catalog.load(this.#deps.log)
    await this.#findMissingChunks()
    this.#isLoaded = true

    await Promise.all([
      this.#loop('seal', (facts) => this.#local.step(facts, signal).finally(() => this.#report()), signal),
      this.#loop('maintain', (facts) => this.#step(facts, signal), signal),
    ])
  }

  /** Answers a peer's survey. */
  readonly serveSegments: NonNullable<StateHandlers['segments']> = ({ cutAt }) => {
    const facts = this.#isLoaded ? this.#local.facts() : undefined
    if (facts === undefined) throw new Fault('state-sync/not-ready', 'replica is starting')
    if (cutAt > facts.ownFrom && cutAt <= facts.head.number) this.#local.cutAt(cutAt)

    const isTrusted = !facts.isUnderRepair && !facts.isDisputed
    const segments = isTrusted ? this.#local.offered() : []
    const listing: Listing = { feed: facts.feed, canSeal: facts.isUpgraded && facts.isVerified, segments }
    return {
      ...this.#deps.sources.peers.election(),
      progress: this.#importer?.progress ?? 0,
      from: isTrusted ? facts.servedFrom : facts.head.number + 1,
      to: facts.head.number,
      listing: JSON.stringify(listing),
    }
  }

  /** Repeats a step for as long as it finds work, and then once in a while. */
  async #loop(
    task: string,
    step: (facts: StoreFacts) => Promise<boolean>,
    signal: AbortSignal,
  ): Promise<void> {
    const { catalog, clock, log } = this.#deps
    const problem = createProblemLog(log, {
      message: `cannot ${task} the state history: retrying`,
      resolved: `the state history no longer fails to ${task}`,
    })

    for (;;) {
      const facts = this.#local.facts()
      const faults: Fault[] = []
      const hasMore = facts && (await collectFault(faults, step(facts)))
      signal.throwIfAborted()

      // A store that has moved on is no problem.
      const [fault] = faults
      if (fault?.code === 'store/damaged') throw fault
      if (fault !== undefined) catalog.noteGarbage()
      if (fault === undefined) problem.resolved()
      else if (fault.code !== 'history/not-ready') problem.report({ code: fault.code, reason: fault.message })

      await (hasMore ? clock.sleep(0, signal) : waitForTick(clock, TICK_MS, signal))
    }
  }

  /** Takes the most urgent long step. Returns false if none was due. */
  async #step(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    await this.#surveyIfDue(facts)
    if (!facts.isUpgraded || facts.isUnderRepair || this.#survey === undefined) return false

    const steps = [
      this.#repair,
      this.#compare,
      this.#copy,
      this.#merge,
      this.#checkSuspects,
      this.#checkWeekly,
    ]
    const faults: Fault[] = []
    let hasWorked = false
    // Go on after a failure, so that an unreachable source does not keep segments from being merged.
    for (const step of steps)
      hasWorked ||= (await collectFault(faults, step.call(this, facts, signal))) === true
    if (!hasWorked && this.#nextCopy(facts) === undefined)
      hasWorked = (await collectFault(faults, this.#import(facts, signal))) === true

    await this.#local.publish()
    this.#report()
    // Keep the chunks of a copy that has failed, for its next attempt.
    if (this.#damaged.size === 0 && faults.length === 0) await this.#local.collectGarbage()
    if (faults[0] !== undefined) throw faults[0]
    return hasWorked
  }

  async #import(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const isPromised = this.#survey?.offers.some(({ from }) => from < this.#local.bottom(facts) - 1)
    return this.#importer !== undefined && !isPromised && this.#importer.step(facts, signal)
  }

  async #surveyIfDue(facts: StoreFacts): Promise<void> {
    const { sources, clock } = this.#deps
    const bottom = this.#local.bottom(facts)
    const wantsOlder = bottom > facts.wantedFrom && this.#local.hasRoomFor(0)

    const isOffered = wantsOlder && facts.isUpgraded && this.#survey?.offers.some(({ from }) => from < bottom)
    const isBusy = isOffered || this.#survey?.isImporting || this.#conditions.has('history/single-copy')
    if (this.#survey && clock.nowMs() - this.#surveyedMs < SURVEY_MS[isBusy ? 'busy' : 'idle']) return

    // A peer seals whole ranges by itself. Ask it to seal the part of a range that this replica cannot.
    const cutAt = wantsOlder && facts.isUpgraded ? bottom : undefined
    const relists = this.#damaged.size > 0 || this.#hasCopyFailed
    this.#survey = (await sources.survey(facts.feed, { cutAt, relists })) ?? this.#survey
    this.#surveyedMs = clock.nowMs()
    this.#hasCopyFailed = false
    this.#report()
  }

  /** Sets the conditions, and tells the other threads what the history is waiting for. */
  #report(): void {
    const { catalog, sharedStatus } = this.#deps
    const facts = this.#local.facts()
    if (facts === undefined) return

    // Blocks are needed for every state that will be served or checked.
    const bottom = this.#local.bottom(facts, catalog.at('imported', 'suspect'))
    const blocksFrom = Math.min(Math.max(bottom, facts.wantedFrom), this.#importer?.blocksFrom ?? Infinity)
    sharedStatus.setHistoryBlocksFrom(blocksFrom < facts.ownFrom ? blocksFrom : undefined)
    this.#bytesGauge.set(bytesOf(catalog.all()))
    this.#conditions.set('feed/old-schema', !facts.isUpgraded)

    // Until the first survey, assume the worst if the replica has missed a part of the feed.
    if (this.#survey === undefined) {
      const mayLack = facts.servedFrom > Math.max(facts.wantedFrom, facts.feedStart) + 1
      if (mayLack) this.#conditions.expect('history/single-copy')
      return
    }

    // A peer of an earlier release does not answer, and may well have the history.
    const { offers, isComplete } = this.#survey
    const isFull = !this.#local.hasRoomFor(this.#nextCopy(facts, 'ignoring the size')?.segment.bytes ?? 0)
    const wantedFrom = isFull ? Math.max(facts.wantedFrom, this.#local.bottom(facts)) : facts.wantedFrom
    const holder = facts.isUpgraded || isComplete ? soleHolder(offers, { ...facts, wantedFrom }) : undefined

    this.#conditions.set('history/single-copy', holder !== undefined, {
      from: facts.servedFrom,
      holder: holder?.name,
    })
    sharedStatus.setAwaitsHistory(holder !== undefined && (holder.canSeal || holder.segments.length > 0))
  }

  /** Treats the chunks that a power cut or an operator has removed as damaged. */
  async #findMissingChunks(): Promise<void> {
    const { catalog } = this.#deps
    const isStored = await catalog.repository.inventory()
    for (const segment of catalog.all()) {
      const blobs = await catalog.blobsOf(segment)
      for (const blob of blobs)
        if (!isStored(blob) || blobs.length === 1) this.#damaged.add(chunkName(blob.hash))
    }
  }

  /**
   * Fetches damaged chunks again. If the sources have that history only in other segments, it gives up the damaged one,
   * so that those are copied. Without a source, the segment's intact pages are still served.
   */
  async #repair(): Promise<boolean> {
    const { catalog, takeDamaged, clock, log } = this.#deps
    const { repository } = catalog
    const known = this.#damaged.size
    for (const name of takeDamaged()) this.#damaged.add(name)
    if (this.#damaged.size === 0 || (this.#damaged.size === known && clock.nowMs() < this.#repairAtMs))
      return false

    const offers = (this.#survey as Survey).offers
    const remote = repository.at(offers.flatMap(({ locations }) => locations))
    const left = new Set<string>()
    for (const segment of catalog.all())
      for (const blob of await catalog.blobsOf(segment)) {
        const name = chunkName(blob.hash)
        if (!this.#damaged.has(name) || (await collectFault([], repository.get(blob)))) continue

        const bytes = await collectFault([], remote.get(blob))
        const isElsewhere = ({ segments }: Offer): boolean =>
          !segments.some(({ index }) => index.hash === segment.index.hash) &&
          chainsOf(segments).some(
            (chain) =>
              chain.some(({ first }) => first <= segment.first) &&
              chain.some(({ last }) => last.number >= segment.last.number),
          )
        const isReplaceable = catalog.stageOf(segment) === 'imported' || offers.some(isElsewhere)

        if (bytes !== undefined) await repository.put(bytes)
        else if (isReplaceable) await this.#discard(segment, name)
        else left.add(name)
        if (!left.has(name)) log.warn('replacing a damaged chunk of the state history', { name })
      }

    this.#damaged.clear()
    for (const name of left) this.#damaged.add(name)
    this.#repairAtMs = clock.nowMs() + RETRY_MS
    this.#showDamage()
    return false
  }

  /** Removes a segment and its damaged chunk, which a copy would otherwise take for intact. */
  async #discard(segment: SealedSegment, chunk: string): Promise<void> {
    await this.#deps.catalog.remove(segment)
    await this.#deps.catalog.repository.first.remove(chunk)
    this.#surveyedMs = Number.NEGATIVE_INFINITY
  }

  #showDamage(): void {
    const isWrong = this.#deps.catalog.at('suspect').some(({ index }) => this.#refuted.has(index.hash))
    const reason = isWrong ? 'it does not match the state root' : `${[...this.#damaged][0]} is damaged`
    this.#conditions.set('history/damaged', isWrong || this.#damaged.size > 0, { reason })
  }

  /** Finds a source's segment that has the same blocks as an own one but other content, and keeps the better one. */
  async #compare(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, clock, log } = this.#deps
    const rival = (this.#survey as Survey).offers
      .flatMap((offer) => offer.segments.map((segment) => ({ offer, segment })))
      .flatMap((theirs) => catalog.at('served').map((own) => ({ ...theirs, own })))
      .find(({ own, segment }) => isRival(own, segment) && !this.#refuted.has(segment.index.hash))
    if (rival === undefined || !facts.isVerified) return false

    const { offer, segment, own } = rival
    const replace = async (): Promise<void> => {
      await catalog.put(segment, 'served')
      await catalog.remove(own)
    }
    if (segment.unknown < own.unknown)
      return this.#fetch(segment, offer)
        .then(replace)
        .then(() => true)

    const fields = { first: own.first, last: own.last.number, source: offer.name }
    log.warn('sealed history differs from that of another member: checking it against the state root', fields)
    this.#local.withhold(own)
    try {
      await this.#local.publish()
      await this.#fetch(segment, offer)

      const slices = new TimeSlices(clock, signal)
      const from = Math.max(facts.chainFrom, facts.windowFrom)
      const number = await firstDifference([own, segment], from, { ...this.#deps, ...catalog, slices })
      if (number === undefined || (await this.#isRightAt(number, [], { loadPercent: 100, signal }))) {
        this.#refuted.add(segment.index.hash)
        log.info('the own sealed history has passed the check', fields)
        return true
      }

      // Take the other segment, but serve it only once it has passed a check too.
      log.error('the own sealed history was wrong: replacing it', { ...fields, block: number })
      await catalog.put(segment, 'suspect')
      await catalog.remove(own)
      this.#local.noteCorrection()
      return true
    } finally {
      this.#local.withhold(undefined)
    }
  }

  /** Returns the widest segment on offer that continues the chain downwards. */
  #nextCopy(
    facts: StoreFacts,
    rule?: 'ignoring the size',
  ): { offer: Offer; segment: SealedSegment } | undefined {
    const bottom = this.#local.bottom(facts)
    const { window } = this.#settings
    if (bottom <= facts.windowFrom) return undefined

    const isWanted = (segment: SealedSegment): boolean =>
      segment.first <= bottom &&
      bottom <= segment.last.number &&
      !isOutsideLength(segment, window, facts.head) &&
      !this.#refuted.has(segment.index.hash) &&
      (rule !== undefined || this.#local.hasRoomFor(segment.bytes))
    return this.#survey?.offers
      .flatMap((offer) => offer.segments.filter(isWanted).map((segment) => ({ offer, segment })))
      .sort((a, b) => a.segment.unknown - b.segment.unknown || a.segment.first - b.segment.first)[0]
  }

  async #copy(facts: StoreFacts): Promise<boolean> {
    const next = this.#nextCopy(facts)
    if (next === undefined) return false

    const { offer, segment } = next
    await this.#fetch(segment, offer)
    await this.#deps.catalog.put(segment, 'served')
    this.#deps.log.info('copied state history', {
      first: segment.first,
      last: segment.last.number,
      from: offer.name,
    })
    return true
  }

  /** Downloads a segment's chunks, from the given source or from any other that has them. */
  async #fetch(segment: SealedSegment, offer: Offer): Promise<void> {
    const { catalog, spareBytes } = this.#deps
    if (segment.bytes > spareBytes())
      throw new Fault(
        'store/disk-low',
        `a segment of ${segment.bytes} bytes does not fit above --min-free-disk`,
      )

    const { repository } = catalog
    const locations = new Set([offer, ...(this.#survey as Survey).offers].flatMap((one) => one.locations))
    this.#hasCopyFailed = true
    catalog.noteGarbage()
    await copySegment(segment, {
      from: repository.withFallback(repository.at([...locations])),
      to: repository,
    })
    this.#hasCopyFailed = false
  }

  async #merge(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, spareBytes, clock } = this.#deps
    const { repository } = catalog
    const served = this.#local.chain(facts).filter(({ last }) => last.number <= facts.head.number)
    const inputs =
      nextMerge(served, { ...this.#settings, growsAt: 'top' }) ??
      nextMerge(chainsOf(catalog.at('imported')).at(-1) ?? [], { ...this.#settings, growsAt: 'bottom' })
    if (inputs === undefined || bytesOf(inputs) > spareBytes() || this.#damaged.size > 0) return false

    const stage = catalog.stageOf(inputs[0] as SealedSegment) as Stage
    const rows = mergeSegmentRows(inputs.map((segment) => rowsOfSegment(segment, repository)))
    const slices = new TimeSlices(clock, signal)
    const merged = await putSealedSegment(mergedDraft(inputs), rows, { repository, slices })

    // Discard the result if an input has been pruned or come under suspicion meanwhile.
    catalog.noteGarbage()
    if (inputs.some((segment) => catalog.stageOf(segment) !== stage)) return true
    await catalog.put(merged, stage)
    for (const segment of inputs) await catalog.remove(segment)
    return true
  }

  /** Serves the suspect segments that continue the chain again, if the oldest state that they yield is right. */
  async #checkSuspects(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog } = this.#deps
    const unchecked = catalog.at('suspect').filter(({ index }) => !this.#refuted.has(index.hash))
    const suspects = this.#local.chain(facts, unchecked).filter((one) => catalog.stageOf(one) === 'suspect')
    this.#showDamage()
    if (suspects.length === 0 || !facts.isVerified) return false

    const number = oldestCheckable(suspects, facts)
    if (number === undefined) return false
    if (await this.#isRightAt(number, suspects, { loadPercent: 100, signal }))
      for (const segment of suspects) await catalog.put(segment, 'served')
    else for (const { index } of suspects) this.#refuted.add(index.hash)
    return true
  }

  async #checkWeekly(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, clock, log } = this.#deps
    const chain = this.#local.chain(facts)
    if (chain.length === 0 || !facts.isVerified) return false

    this.#checkedAtMs ??= await catalog.flagSetAtMs('checked')
    if (clock.wallMs() - (this.#checkedAtMs ?? 0) < WEEK_MS) return false

    // Leave the oldest segment out if there are others, because it may be pruned before the check ends.
    const checked = this.#settings.window.kind === 'all' || chain.length === 1 ? chain : chain.slice(1)
    const isCheckable = this.#checkedAtMs !== undefined && checked.every(({ unknown }) => unknown === 0)
    const number = isCheckable ? oldestCheckable(checked, facts) : undefined
    if (
      number !== undefined &&
      !(await this.#isRightAt(number, [], { loadPercent: WEEKLY_LOAD_PERCENT, signal }))
    ) {
      log.error('the sealed history does not match the state root: it is no longer served', { block: number })
      for (const segment of chain) await catalog.put(segment, 'suspect')
      this.#local.noteCorrection()
    }

    await catalog.setFlag('checked')
    this.#checkedAtMs = clock.wallMs()
    return true
  }

  #isRightAt(number: number, below: Chain, options: Parameters<typeof hasRightRoot>[2]): Promise<boolean> {
    return hasRightRoot({ number, below }, { ...this.#deps, local: this.#local }, options)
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
