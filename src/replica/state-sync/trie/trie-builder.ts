/**
 * The trie builder: drives the build of a store's state trie in the background, on the applier's thread, in
 * steps of a few milliseconds between blocks. The store keeps the build's cursor, so a kill costs one step.
 * If the store is based on a snapshot that includes a trie, that trie is *imported*, which saves most of the
 * build.
 *
 * The root of the finished trie verifies the store's state. If it differs from the header's, the state is
 * repaired (repair/repair-state.ts).
 */
import { Fault, messageOf } from '#base/lib/fault.ts'
import { isDiskShortage, type SpaceClaim } from '#base/io/storage/disk-floor.ts'
import { estimateStore } from '#store/size-estimate.ts'
import type { LabelledGauge, Meter } from '#base/io/meter.ts'
import { type Conditions, createConditions } from '#base/telemetry/conditions.ts'
import { isEnd } from '#store/base-state/entries.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { withView, type Store } from '#store/store.ts'
import { type TrieStatus, triePermille } from '#store/trie/trie-status.ts'
import type { Clock } from '#base/io/clock.ts'
import { type RepairDeps, repairState } from '#replica/state-sync/repair/repair-state.ts'
import { isTrusted, isUnderRepair } from '#store/base-state/repair-marker.ts'
import { waitForTick } from '#base/io/ticks.ts'

const TRIE_CONDITIONS = [
  'replica/unchecked-state',
  'replica/wrong-state',
  'trie/mismatch',
  'trie/no-state',
  'trie/stalled',
] as const
type TrieCondition = (typeof TRIE_CONDITIONS)[number]

/** The time for which a step should run, and so the longest that a new block waits for one. */
const STEP_MS = 5
const STEP_LEAVES_MIN = 64
const STEP_LEAVES_MAX = 8_192
/**
 * The build's lowest duty cycle. It may exceed that of state sync (`--sync-duty-cycle`), because the build
 * loads only this machine.
 */
const DUTY_CYCLE_PERCENT_MIN = 50
const POLL_INTERVAL_MS = 250
/** Interval of checks while there is nothing to build. */
const IDLE_INTERVAL_MS = 1_000
/** How long gossip may take to find a source of state. */
const NO_STATE_GRACE_MS = 15_000
const LOG_EVERY_MS = 30_000
/** The reason to log for each way in which a build can show the copy to be wrong. */
const FINDINGS = {
  mismatch: 'it does not match the state root',
  missingCode: "a contract's code is missing or damaged",
  undecodable: 'a part of it cannot be decoded',
}

export interface TrieBuilderOptions {
  readonly syncDutyCyclePercent: number
  /** False if no option can give this replica the full state. */
  readonly mayFindState: boolean
}

export interface TrieBuilderDeps extends RepairDeps {
  readonly store: RepairDeps['store'] & Pick<Store, 'buildTrie'>
  /** Reports whether the applier has caught up, and is between two commits. */
  readonly canWrite: () => boolean
  /** Imports the trie of the store's base snapshot, if it has one. It awaits `pace` before each write. */
  readonly importTrie?: ((pace: () => Promise<void>, signal: AbortSignal) => Promise<void>) | undefined
  /** Called when the state has matched its root. */
  readonly onVerified?: () => void
  readonly space: SpaceClaim
  readonly sharedStatus: Pick<SharedStatus, 'setTrieConditions' | 'setTrieSecondsLeft'>
  readonly condition: LabelledGauge<{ code: TrieCondition[] }>
  readonly clock: Clock
  readonly meter: Meter
}

/**
 * Builds and repairs the trie of an initialised store, and reports the conditions of its state, even if it keeps
 * no trie. Throws the signal's reason when it is aborted.
 */
export async function runTrieBuilder(
  options: TrieBuilderOptions,
  deps: TrieBuilderDeps,
  signal: AbortSignal,
): Promise<never> {
  const builder = new TrieBuilder(options, deps)
  for (;;) {
    const pause = await builder.step(signal)
    if (pause === 'idle') await waitForTick(deps.clock, IDLE_INTERVAL_MS, signal)
    else await deps.clock.sleep(pause, signal)
  }
}

class TrieBuilder {
  readonly #options: TrieBuilderOptions
  readonly #deps: TrieBuilderDeps
  readonly #conditions: Conditions<TrieCondition>
  readonly #showProgress: (status: TrieStatus) => void

  /** Identifies the base state. Each one gets its own attempt at an import. */
  #baseId: string | undefined
  #hasTriedImport = false
  #wasCopying = false
  #withoutStateSinceMs: number | undefined

  /** The number of leaves in the next step, which adapts so that a step takes about `STEP_MS`. */
  #stepLeaves = STEP_LEAVES_MIN

  constructor(options: TrieBuilderOptions, deps: TrieBuilderDeps) {
    this.#options = options
    this.#deps = deps
    this.#showProgress = createProgress(deps)
    this.#conditions = createConditions(TRIE_CONDITIONS, {
      log: deps.log,
      gauge: deps.condition,
      changed: deps.sharedStatus.setTrieConditions,
    })
  }

  /**
   * Does the next piece of work. Returns the milliseconds to pause, or `idle` if there is nothing to build.
   */
  async step(signal: AbortSignal): Promise<number | 'idle'> {
    const { store, canWrite } = this.#deps
    try {
      const pauseMs = canWrite() ? await this.#work(signal) : POLL_INTERVAL_MS
      this.#conditions.set('trie/stalled', false)
      return pauseMs
    } catch (error) {
      if (signal.aborted || !(error instanceof Fault)) throw error
      this.#conditions.set('trie/stalled', true, { reason: error.message })
      return 4 * POLL_INTERVAL_MS
    } finally {
      this.#reportRepairState()
      this.#showProgress(store.trieStatus())
    }
  }

  async #work(signal: AbortSignal): Promise<number | 'idle'> {
    const { store, clock, importTrie } = this.#deps
    if (store.trieStatus().kind === 'none') return 'idle'

    this.#followBase()
    const status = store.trieStatus()
    this.#claimSpace(status)

    // Before the build begins, try once to import the trie from the base snapshot.
    const isAtStart = status.kind === 'building' && status.stage === 'storage' && status.leaves === 0
    if (!this.#hasTriedImport && isAtStart) {
      this.#hasTriedImport = true
      await importTrie?.(() => this.#paceImport(signal), signal)
      return 0
    }

    const startedMs = clock.nowMs()
    const step = this.#build()
    const tookMs = clock.nowMs() - startedMs
    this.#checkForState(step.kind === 'waiting')

    switch (step.kind) {
      case 'building': {
        // Scale the next step to `STEP_MS`. A new stage starts with the smallest step, because it may read
        // pages at random and be far slower.
        const isSameStage = status.kind === 'building' && status.stage === step.stage
        const fitting = isSameStage ? Math.floor(this.#stepLeaves * Math.min(2, STEP_MS / tookMs)) : 0
        this.#stepLeaves = Math.max(STEP_LEAVES_MIN, Math.min(STEP_LEAVES_MAX, fitting))
        return pauseAfter(tookMs, Math.max(DUTY_CYCLE_PERCENT_MIN, this.#options.syncDutyCyclePercent))
      }
      case 'verified':
        if (status.kind !== 'verified' || !withView(store, (view) => isTrusted(view.repairMarker())))
          this.#trust(step.from)
        return 'idle'
      case 'none':
      case 'waiting':
        return 'idle'
      default:
        repairState(FINDINGS[step.kind], this.#deps)
        return POLL_INTERVAL_MS
    }
  }

  /** Waits until the import may write again: the applier is between two commits, and the disk has space. */
  async #paceImport(signal: AbortSignal): Promise<void> {
    const { store, clock, canWrite } = this.#deps
    this.#showProgress(store.trieStatus())
    await clock.sleep(0, signal)

    // Wait for disk space here instead of throwing, because an import that fails is not tried again.
    for (; ; await clock.sleep(POLL_INTERVAL_MS, signal))
      try {
        if (!canWrite()) continue
        this.#claimSpace(store.trieStatus())
        return this.#conditions.set('trie/stalled', false)
      } catch (error) {
        if (!isDiskShortage(error)) throw error
        this.#conditions.set('trie/stalled', true, { reason: messageOf(error) })
      }
  }

  /**
   * Reserves the disk space that the rest of the trie needs. A build that still waits for its state reserves
   * nothing, and neither does a repair, which reuses the space of the old rows.
   */
  #claimSpace(status: TrieStatus): void {
    const { store, space } = this.#deps
    if (status.kind !== 'building') return space.hold(0)

    space.check(0)
    if (status.leaves === 0 && status.stage !== 'import') return

    const bytes = withView(store, (view) =>
      view.repairMarker().verdict === 'trusted' ? estimateStore(view.identity().genesisHash).trieBytes : 0,
    )
    space.hold((1 - status.fraction) * bytes)
  }

  /** Runs one step of the build. */
  #build() {
    try {
      return this.#deps.store.buildTrie(this.#stepLeaves)
    } catch (error) {
      if (error instanceof Fault && error.code === 'state-sync/malformed')
        return { kind: 'undecodable' } as const
      throw error
    }
  }

  /**
   * Restarts the build if state sync has begun a new copy, or if the base state has been replaced during a
   * repair. A new base state also gets a new attempt at an import.
   */
  #followBase(): void {
    const { store } = this.#deps

    // State sync is copying until `next`, the key at which it continues, has reached the end.
    const marker = withView(store, (storeView) => storeView.stateSyncMarker())
    const isCopying = marker !== undefined && !isEnd(marker.next)
    // Rebuild when a new copy begins, because a trie verifies only the copy from which it was built.
    if (isCopying && !this.#wasCopying) store.rebuildTrie()
    this.#wasCopying = isCopying

    // Identify the base state by its snapshot, or else by the store's first block.
    const id = withView(store, (storeView) => storeView.baseMarker()?.id ?? storeView.first().hash)
    if (this.#baseId !== undefined && id !== this.#baseId) {
      if (withView(store, (storeView) => storeView.repairMarker().attempts) > 0) store.rebuildTrie()
      this.#hasTriedImport = false
    }
    this.#baseId = id
  }

  /**
   * Makes readers use the copy again. The commit also makes readers take a new view, which includes the trie.
   */
  #trust(block: number): void {
    const { commit, log } = this.#deps
    commit((writer) => writer.repair({ verdict: 'trusted', attempts: 0, unchecked: undefined }))
    this.#deps.onVerified?.()
    log.info('state trie complete: its root matches the header', { block })
  }

  /**
   * Sets `trie/no-state` if the build is waiting for state, and no copy or snapshot has begun to arrive
   * within `NO_STATE_GRACE_MS`. It does so at once if the options rule out both.
   */
  #checkForState(isWaiting: boolean): void {
    const { store, clock } = this.#deps
    const lacksState =
      isWaiting && withView(store, (storeView) => !storeView.stateSyncMarker() && !storeView.baseMarker())
    this.#withoutStateSinceMs = lacksState ? (this.#withoutStateSinceMs ?? clock.nowMs()) : undefined

    const isLate = clock.nowMs() - (this.#withoutStateSinceMs ?? 0) >= NO_STATE_GRACE_MS
    this.#conditions.set('trie/no-state', lacksState && (isLate || !this.#options.mayFindState))
  }

  /**
   * Sets the conditions that report a state which is not served, from the store's repair marker.
   */
  #reportRepairState(): void {
    const marker = withView(this.#deps.store, (storeView) => storeView.repairMarker())
    this.#conditions.set('replica/unchecked-state', marker.unchecked !== undefined, marker.unchecked)
    this.#conditions.set('trie/mismatch', isUnderRepair(marker))
    this.#conditions.set('replica/wrong-state', marker.verdict === 'wrongRows')
  }
}

/** Creates a function that reports the progress of the build in a metric, the shared status and the log. */
function createProgress({ clock, log, meter, sharedStatus }: TrieBuilderDeps): (status: TrieStatus) => void {
  const ratio = meter.gauge(
    'drover_replica_trie_progress_ratio',
    'State trie progress: the fraction of the build that is done. It is 1 only once the root has matched a header.',
  )
  let start: { readonly fraction: number; readonly atMs: number } | undefined
  let loggedMs = Number.NEGATIVE_INFINITY

  return (status) => {
    ratio.set(triePermille(status) / 1_000)
    if (status.kind !== 'building' || status.leaves === 0) {
      start = undefined
      return sharedStatus.setTrieSecondsLeft(0)
    }

    const { fraction, leaves, stage } = status
    const nowMs = clock.nowMs()
    if (start === undefined || fraction < start.fraction) start = { fraction, atMs: nowMs }
    const leftMs =
      fraction > start.fraction ? ((nowMs - start.atMs) * (1 - fraction)) / (fraction - start.fraction) : 0
    const secondsLeft = Math.ceil(leftMs / 1_000)
    sharedStatus.setTrieSecondsLeft(secondsLeft)

    if (nowMs - loggedMs < LOG_EVERY_MS) return
    loggedMs = nowMs
    log.info('building the state trie: state roots are not checked until it is complete', {
      stage,
      leaves,
      percent: triePermille(status) / 10,
      secondsLeft,
    })
  }
}
