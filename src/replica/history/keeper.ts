/**
 * The keeper of a replica's sealed state history (README.md). It runs three loops. One seals, prunes and
 * publishes (local-history.ts), and one runs the weekly check (auditor.ts). The third takes the other long steps, one
 * at a time and the most urgent first:
 *
 * 1. It repairs damaged chunks (repairer.ts).
 * 2. It settles a difference between its own segment and a peer's (auditor.ts).
 * 3. It copies the next older segment from a snapshot or a peer (copier.ts).
 * 4. It merges segments (merge-plan.ts).
 * 5. It checks suspect segments against the state root (auditor.ts).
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
import { putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import { bytesOf, type SealedSegment } from '#store/chunks/manifest.ts'
import type { OpenChain } from '#store/sealed/sealed-history.ts'
import { type Chain, chainsOf } from '#store/sealed/segment.ts'
import { mergedDraft, mergeSegmentRows } from '#store/sealed/segment-builder.ts'
import { Auditor } from './auditor.ts'
import type { Stage } from './catalog.ts'
import { Copier } from './copier.ts'
import { Importer, type ImporterDeps, type ImportSettings } from './import/importer.ts'
import { type HistorySettings, LocalHistory, type LocalHistoryDeps } from './local-history.ts'
import { type MergeRules, nextMerge } from './merge-plan.ts'
import { Repairer, type RepairerDeps } from './repairer.ts'
import type { Listing, Sources } from './sources.ts'
import type { StoreFacts } from './store-facts.ts'

/** The width of a new segment. On mainnet it has 200,000 changes, which are sorted in memory. */
export const SEGMENT_BLOCKS = 128
const TICK_MS = 1_000
const WEEKLY_TICK_MS = 60_000

const HISTORY_CONDITIONS = [
  'history/single-copy',
  'history/damaged',
  'history/gap',
  'history/import-stopped',
  'replica/short-history',
  'feed/old-schema',
] as const
type HistoryCondition = (typeof HISTORY_CONDITIONS)[number]

export interface KeeperDeps extends LocalHistoryDeps, Pick<RepairerDeps, 'takeDamaged'> {
  readonly sources: Sources
  readonly openChain: OpenChain
  /** Absent if the replica cannot import. */
  readonly nodes?: ImporterDeps['nodes'] | undefined
  readonly meter: Meter
  readonly condition: { set(value: number, labels: { readonly code: HistoryCondition }): void }
}

type Step = (facts: StoreFacts, signal: AbortSignal) => Promise<boolean>

/** Runs all tasks of the sealed history of one replica. */
export class Keeper {
  readonly #settings: HistorySettings
  readonly #deps: KeeperDeps
  readonly #local: LocalHistory
  readonly #copier: Copier
  readonly #repairer: Repairer
  readonly #auditor: Auditor
  readonly #importer: Importer | undefined
  readonly #conditions: Conditions<HistoryCondition>
  readonly #bytesGauge: { set(value: number): void }

  #isLoaded = false
  /** Set once the replica has lacked nothing that depends on one copy. From then on, history never delays its readiness. */
  #wasComplete = false

  constructor(settings: ImportSettings, deps: KeeperDeps) {
    const { nodes, sharedStatus, meter, log } = deps
    const local = new LocalHistory(settings, deps)
    const copier = new Copier(settings, { ...deps, local })
    const conditions = createConditions(HISTORY_CONDITIONS, {
      log,
      gauge: deps.condition,
      changed: sharedStatus.setHistoryConditions,
    })

    this.#settings = settings
    this.#deps = deps
    this.#local = local
    this.#copier = copier
    this.#repairer = new Repairer({ ...deps, copier })
    this.#auditor = new Auditor({ ...deps, local, copier })
    this.#importer = nodes && new Importer(settings, { ...deps, nodes, local, copier, conditions })
    this.#conditions = conditions
    this.#bytesGauge = meter.gauge(
      'drover_replica_sealed_history_bytes',
      'Disk space of the sealed state history.',
    )
  }

  /** Runs until the signal is aborted. The applier must have opened the store. */
  async run(signal: AbortSignal): Promise<void> {
    await this.#deps.catalog.load(this.#deps.log)
    this.#report()
    await this.#repairer.findMissing()
    this.#isLoaded = true

    const seal: Step = (facts) => this.#local.step(facts, signal).finally(() => this.#report())
    await Promise.all([
      this.#loop('seal', seal, { tickMs: TICK_MS, signal }),
      this.#loop('maintain', this.#maintain, { tickMs: TICK_MS, signal }),
      this.#loop('check', (facts) => this.#auditor.checkWeekly(facts, signal), {
        tickMs: WEEKLY_TICK_MS,
        signal,
      }),
    ])
  }

  /** Answers a peer's survey. */
  readonly serveSegments: NonNullable<StateHandlers['segments']> = async ({ cutAt }) => {
    const isUnconfirmed = (await this.#importer?.isUnconfirmed()) === true
    const facts = this.#isLoaded ? this.#local.facts() : undefined
    if (facts === undefined) throw new Fault('state-sync/not-ready', 'replica is starting')
    if (cutAt > facts.ownFrom && cutAt <= facts.head.number) this.#local.cutAt(cutAt)

    const isTrusted = !facts.isUnderRepair && !facts.isDisputed
    const segments = isTrusted ? this.#local.offered() : []
    const listing: Listing = {
      feed: facts.feed,
      canSeal: facts.isUpgraded && facts.isVerified,
      isUnconfirmed,
      segments,
    }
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
    step: Step,
    { tickMs, signal }: { tickMs: number; signal: AbortSignal },
  ): Promise<void> {
    const { catalog, clock, log } = this.#deps
    const problem = createProblemLog(log, {
      message: `cannot ${task} the state history: retrying`,
      resolved: `the state history no longer fails to ${task}`,
    })

    for (;;) {
      const facts = this.#local.facts()
      const faults: Fault[] = []
      const hasMore = facts && (await collectFault(faults, step(facts, signal)))
      signal.throwIfAborted()

      // A store that has moved on is no problem.
      const [fault] = faults
      if (fault?.code === 'store/damaged') throw fault
      if (fault !== undefined) catalog.noteGarbage()
      if (fault === undefined) problem.resolved()
      else if (fault.code !== 'history/not-ready') problem.report({ code: fault.code, reason: fault.message })

      await (hasMore ? clock.sleep(0, signal) : waitForTick(clock, tickMs, signal))
    }
  }

  /** Takes the most urgent long step. Returns false if none was due. */
  readonly #maintain: Step = async (facts, signal) => {
    const copier = this.#copier
    await copier.surveyIfDue(facts, { isUrgent: this.#conditions.has('history/single-copy') })
    this.#report()
    if (!facts.isUpgraded || facts.isUnderRepair || copier.offers === undefined) return false

    const steps = [
      () => this.#repairer.step(),
      () => this.#auditor.compare(facts, signal),
      () => copier.step(facts),
      () => this.#merge(facts, signal),
      () => this.#auditor.checkSuspects(facts, signal),
      async () => this.#importer?.step(facts, signal),
    ]
    const faults: Fault[] = []
    let hasWorked = false
    // Go on after a failure, so that an unreachable source does not keep segments from being merged.
    for (const step of steps) hasWorked ||= (await collectFault<unknown>(faults, step())) === true

    await this.#local.publish()
    this.#report()
    if (!copier.hasPartialCopy()) await this.#local.collectGarbage()
    if (faults[0] !== undefined && !hasWorked) throw faults[0]
    return hasWorked
  }

  async #merge(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, spareBytes, clock } = this.#deps
    const { repository } = catalog

    // Keep generations apart, because one may turn out to be wrong.
    const choose = (segments: Chain, growsAt: MergeRules['growsAt']): Chain | undefined =>
      Map.groupBy(
        segments.filter((one) => !this.#repairer.isDamaged(one)),
        ({ generation }) => generation,
      )
        .values()
        .flatMap(chainsOf)
        .map((chain) => nextMerge(chain, { ...this.#settings, growsAt }))
        .find((inputs) => inputs !== undefined && bytesOf(inputs) <= spareBytes())
    const served = this.#local.chain(facts).filter(({ last }) => last.number <= facts.head.number)
    const inputs = choose(served, 'top') ?? choose(catalog.at('imported'), 'bottom')
    if (inputs === undefined) return false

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

  /** Sets the conditions, and tells the other threads what the history is waiting for. */
  #report(): void {
    const { catalog, sharedStatus } = this.#deps
    const conditions = this.#conditions
    const facts = this.#local.facts()
    if (facts === undefined) return

    // Blocks are needed for every state that will be served or checked, even below a gap.
    const startOf = (segments: Chain): number => Math.min(...segments.map(({ first }) => first - 1))
    const blocksFrom = Math.min(
      Math.max(startOf(catalog.all()), facts.wantedFrom),
      startOf(catalog.at('imported')),
      this.#importer?.blocksFrom ?? Number.POSITIVE_INFINITY,
    )
    sharedStatus.setHistoryBlocksFrom(blocksFrom < facts.ownFrom ? blocksFrom : undefined)
    this.#bytesGauge.set(bytesOf(catalog.all()))

    const { damaged } = this.#repairer
    const { hasWrongHistory } = this.#auditor
    const reason = hasWrongHistory ? 'it does not match the state root' : damaged && `${damaged} is damaged`
    conditions.set('history/damaged', reason !== undefined, { reason })

    const bottom = this.#local.bottom(facts, catalog.at('imported', 'suspect'))
    const isClosing =
      this.#copier.offers === undefined || this.#copier.isPromised(facts) || sharedStatus.importProgress()
    conditions.set(
      'history/gap',
      startOf(catalog.all()) < bottom && bottom > facts.wantedFrom && !isClosing,
      { below: bottom },
    )
    conditions.set('replica/short-history', this.#local.isLimitedByDisk)
    conditions.set('feed/old-schema', !facts.isUpgraded)
    this.#reportCopies(facts)
  }

  #reportCopies(facts: StoreFacts): void {
    const { servedFrom, ownFrom, wantedFrom } = facts
    const holder = this.#copier.soleHolder(facts)
    if (holder === 'unknown') this.#conditions.expect('history/single-copy')
    else
      this.#conditions.set('history/single-copy', holder !== undefined, {
        from: servedFrom,
        holder: holder?.name,
      })

    // Before the feed is upgraded nothing is copied, so there is nothing to wait for.
    const isOpen = holder !== undefined || this.#copier.offers === undefined
    this.#wasComplete ||= !isOpen || !facts.isUpgraded

    const target = Math.max(wantedFrom, typeof holder === 'object' ? holder.from : 0)
    const permille = Math.min(
      999,
      Math.floor((1_000 * (ownFrom - servedFrom)) / Math.max(1, ownFrom - target)),
    )
    this.#deps.sharedStatus.setCopyProgress(this.#wasComplete ? undefined : { permille, secondsLeft: 0 })
  }
}
