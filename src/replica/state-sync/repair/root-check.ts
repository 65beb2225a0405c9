/**
 * The root check: a running replica recomputes its state root from its accounts and slots, and repairs its state
 * (repair-state.ts) if that differs from the header's. A check is due every week, after a restart if that is cheap,
 * when the state is not verified or not trusted, and when another member has accused the replica (cluster/link/accuse.ts).
 *
 * This loop runs on the applier's thread, because it commits the results, and leaves the hashing to another. A *pass*
 * reads the state after one block in many short transactions. Meanwhile the store keeps the state history from that
 * block on, and its base state. The store also keeps the pass, so a restart costs a few seconds of it.
 *
 * Invariant: only a finished comparison changes what is served. An accusation or an interrupted pass never does.
 */
import { needsRootCheck, refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Clock } from '#base/io/clock.ts'
import { createProblemLog, type ProblemLog } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { toHex, trimZeros } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { isTrusted, isUnderRepair } from '#store/base-state/repair-marker.ts'
import type { RootCheckMarker, RootCheckPass } from '#store/base-state/root-check-marker.ts'
import { baseIdOf } from '#store/base-state/verified.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { lostReason, type PassStep } from './hash-state.ts'
import {
  COPIES_KEEP_FAILING,
  discardOwnRows,
  type RepairDeps,
  repairState,
  restartTrie,
} from './repair-state.ts'

export const WEEK_MS = 7 * 86_400_000
const POLL_INTERVAL_MS = 1_000
/** The pause after a failure of the thread, and after a pass that was lost although its block is still canonical. */
const RETRY_MS = 60_000
/** How often the pass is stored. */
const SAVE_INTERVAL_MS = 10_000
/** The share of the time that a pass works. It does not pause while the state is suspected or is not served. */
const DUTY_CYCLE_PERCENT = {
  weekly: 25,
  restart: 25,
  unverified: 25,
  accused: 100,
  untrusted: 100,
} satisfies Record<Cause, number>
/** After a false accusation, the next waits for `factor` times the duration of the check, within these bounds. */
const ACCUSATION_PAUSE = { factor: 10, minMs: 60_000, maxMs: 86_400_000 }
/** After a check, a restart causes none for this many times its duration, which keeps them below 1 % of a core. */
const RESTART_PAUSE_FACTOR = 30

type Cause = NonNullable<RootCheckMarker['cause']>

export interface RootCheckOptions {
  /** When in the week the weekly check is due. It should differ between replicas. */
  readonly weekOffsetMs: number
  /** True for a master's local store. Each block's root checks the values that it reads, so it needs no passes. */
  readonly isLocalStore?: boolean | undefined
}

/** Runs the steps of a pass, usually on another thread. */
export interface Hasher {
  /** @throws Fault thread/failed, store/* */
  step(pass: RootCheckPass): Promise<PassStep>
  close(): Promise<void>
}

export interface RootCheckDeps extends RepairDeps {
  readonly openHasher: () => Hasher
  readonly accusation: {
    /** Returns the reason of the pending accusation, if there is one. */
    read(): string | undefined
    clear(): void
  }
  /** Reports whether the applier has caught up, and is between two commits. */
  readonly canWrite: () => boolean
  /** Keeps the state after this block readable, and the store from changing its base snapshot. */
  readonly hold: (number: number | undefined) => void
  /** Called when the state has matched its root. */
  readonly onVerified?: () => void
  readonly sharedStatus: Pick<SharedStatus, 'conditions' | 'baseProgress'>
  readonly clock: Clock
  readonly meter: Meter
}

/** Runs the root checks of an initialised store. Throws the signal's reason when it is aborted. */
export async function runRootChecks(
  options: RootCheckOptions,
  deps: RootCheckDeps,
  signal: AbortSignal,
): Promise<never> {
  const checker = new RootChecker(options, deps)
  try {
    for (;;) {
      const pause = await checker.step()
      if (pause === 'idle') await waitForTick(deps.clock, POLL_INTERVAL_MS, signal)
      else await deps.clock.sleep(pause, signal)
    }
  } finally {
    await checker.closeHasher()
  }
}

class RootChecker {
  readonly #options: RootCheckOptions
  readonly #deps: RootCheckDeps
  readonly #problem: ProblemLog
  readonly #count: (outcome: 'passed' | 'failed') => void
  readonly #startedAtMs: number

  /** The pass in progress, which may be ahead of the stored one. */
  #pass: RootCheckPass | undefined
  #savedMs = 0
  #hasher: Hasher | undefined
  #isDueToRestart: boolean

  constructor(options: RootCheckOptions, deps: RootCheckDeps) {
    this.#options = options
    this.#deps = deps
    this.#startedAtMs = deps.clock.wallMs()
    this.#problem = createProblemLog(deps.log, {
      job: 'root-check',
      message: 'cannot finish the check of the state root; retrying',
      resolved: 'the check of the state root has finished',
    })

    const checks = deps.meter.counter(
      'drover_replica_root_checks_total',
      'Checks of the state root, by outcome.',
      { outcome: ['passed', 'failed'] },
    )
    this.#count = (outcome) => checks.add(1, { outcome })

    const { marker, baseId } = withView(deps.store, (view) => ({
      marker: view.rootCheckMarker(),
      baseId: baseIdOf(view),
    }))
    this.#isDueToRestart = baseId !== undefined && this.#startedAtMs >= (marker.restartCheckAtMs ?? Infinity)
    this.#setPass(marker.pass)
  }

  /** Does the next piece of work. Returns the milliseconds to pause, or `idle` if no check is running. */
  async step(): Promise<number | 'idle'> {
    try {
      const pause = this.#deps.canWrite() ? await this.#work() : 'idle'
      if (this.#pass === undefined) await this.closeHasher()
      return pause
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#problem.report({ reason: error.message })
      this.#setPass(undefined)
      await this.closeHasher()
      return RETRY_MS
    }
  }

  async closeHasher(): Promise<void> {
    await this.#hasher?.close()
    this.#hasher = undefined
  }

  async #work(): Promise<number | 'idle'> {
    const { store, sharedStatus } = this.#deps
    const { marker, repair, baseId, isVerified, isBusy, head } = withView(store, (view) => ({
      marker: view.rootCheckMarker(),
      repair: view.repairMarker(),
      baseId: baseIdOf(view),
      isVerified: view.isVerified(),
      isBusy: view.catchingUpTo !== undefined,
      head: view.heads.head.number,
    }))
    if (isBusy) return 'idle'

    // Record that the store has been used, so that a restart differs from the first start on a verified snapshot.
    if (marker.restartCheckAtMs === undefined && !this.#options.isLocalStore) {
      this.#save({ ...marker, restartCheckAtMs: 0 })
      return 'idle'
    }

    // A copy from a peer or from reth is verified together with the own rows, so wrong ones keep it from finishing.
    // State sync accuses its own replica if that happens repeatedly. Any other accusation is no evidence for that,
    // because the source of a wrong copy may also have supplied the wrong keys that were served on demand.
    const isCopyFailing = baseId === undefined && sharedStatus.conditions().includes('state-sync/wrong-root')
    if (isCopyFailing && (!isTrusted(repair) || this.#deps.accusation.read() === COPIES_KEEP_FAILING))
      discardOwnRows('no copy of the state matches the state root', this.#deps)

    // There is nothing to check without the full state, or while the trie's build is about to compare the root.
    const trie = store.trieStatus().kind
    const isLeftToTrie = trie !== 'none' && (trie !== 'verified' || isUnderRepair(repair))
    const isComplete = baseId !== undefined && (sharedStatus.baseProgress()?.permille ?? 1_000) === 1_000
    if (!isComplete || isLeftToTrie || this.#options.isLocalStore) {
      this.#setPass(undefined)
      return 'idle'
    }

    if (marker.failure?.baseId === baseId) {
      repairState(marker.failure.reason, this.#deps)
      return 'idle'
    }

    // Let a master finish the gap that it is filling from this state, unless a block has failed on it.
    const isFillingGap = !isUnderRepair(repair) && head <= (repair.unchecked?.to ?? -1)
    if (isFillingGap && marker.cause !== 'untrusted' && this.#deps.accusation.read() === undefined) {
      this.#setPass(undefined)
      return 'idle'
    }

    const cause = this.#causeOf(marker, { isTrusted: isTrusted(repair), isVerified })
    if (cause === undefined) return 'idle'

    const pass = this.#pass
    const mayContinue =
      pass && cause === marker.cause && withView(store, (view) => coversUnchecked(view, pass))
    return mayContinue ? this.#advance(pass, marker) : this.#start(cause, marker)
  }

  /** Returns the most urgent reason for a check, if there is one. */
  #causeOf(marker: RootCheckMarker, state: Record<'isTrusted' | 'isVerified', boolean>): Cause | undefined {
    if (!state.isTrusted) return 'untrusted'

    const nowMs = this.#deps.clock.wallMs()
    if (nowMs >= (marker.accusableAtMs ?? 0) && this.#deps.accusation.read() !== undefined) return 'accused'
    if (marker.cause !== undefined) return marker.cause
    if (!state.isVerified) return 'unverified'

    // While masters differ no state is served, and a repair would only apply the same frames again.
    if (this.#deps.sharedStatus.conditions().includes('feed/masters-differ')) return undefined
    if (this.#isDueToRestart) return 'restart'

    const weekOf = (atMs: number): number => Math.floor((atMs - this.#options.weekOffsetMs) / WEEK_MS)
    return weekOf(nowMs) === weekOf(marker.passedAtMs ?? this.#startedAtMs) ? undefined : 'weekly'
  }

  /** Starts a pass, if the store has a block with a state root to compare with. */
  #start(cause: Cause, marker: RootCheckMarker): number | 'idle' {
    const { store, accusation, clock, log } = this.#deps
    const pass = withView(store, (view) => newPass(view, clock.wallMs()))
    this.#setPass(pass)
    if (pass === undefined) return 'idle'

    this.#save({ ...marker, cause, pass })
    const reason = accusation.read()
    if (cause === 'accused' || cause === 'untrusted') accusation.clear()

    // Log a check once, although a reorg or a gap that is being filled may restart it at every block.
    const level = cause === marker.cause ? 'debug' : 'info'
    log[level]('checking the state root', { cause, block: pass.block.number, ...(reason && { reason }) })
    return 0
  }

  /** Runs the next step of a pass, and acts on its result. */
  async #advance(pass: RootCheckPass, marker: RootCheckMarker): Promise<number | 'idle'> {
    const { store, clock, canWrite } = this.#deps
    this.#setPass(pass)
    this.#hasher ??= this.#deps.openHasher()
    const startedMs = clock.nowMs()
    const step = await this.#hasher.step(pass)

    // The store may have changed meanwhile. A result that is dropped here is computed again.
    const { lost, isCurrent, isCanonical } = withView(store, (view) => ({
      lost: lostReason(view, pass),
      isCurrent: view.catchingUpTo === undefined && coversUnchecked(view, pass),
      isCanonical: view.hashAt(pass.block.number) === pass.block.hash,
    }))
    if (step.kind === 'busy' || !isCurrent || !canWrite()) return 'idle'

    if (step.kind === 'lost' || lost !== undefined) {
      this.#setPass(undefined)
      if (!isCanonical) return 0
      this.#problem.report({ reason: step.kind === 'lost' ? step.reason : lost })
      return step.kind === 'lost' && lost === undefined ? RETRY_MS : 0
    }

    if (step.kind === 'advanced') {
      this.#setPass(step.pass)
      if (clock.nowMs() - this.#savedMs >= SAVE_INTERVAL_MS) this.#save({ ...marker, pass: step.pass })
      return pauseAfter(clock.nowMs() - startedMs, DUTY_CYCLE_PERCENT[marker.cause ?? 'weekly'])
    }

    this.#setPass(undefined)
    this.#problem.resolved()
    this.#isDueToRestart = false
    if (step.kind === 'equal') this.#trust(pass, marker)
    else this.#distrust(pass, step.reason)
    return 0
  }

  #trust({ block, baseId, startedAtMs }: RootCheckPass, { cause, accusableAtMs }: RootCheckMarker): void {
    const { commit, clock, log } = this.#deps
    const passedAtMs = clock.wallMs()
    const { factor, minMs, maxMs } = ACCUSATION_PAUSE
    const durationMs = passedAtMs - startedAtMs
    const pauseMs = Math.min(maxMs, Math.max(minMs, factor * durationMs))

    commit((writer) => {
      writer.repair({ verdict: 'trusted', attempts: 0, unchecked: undefined })
      writer.setVerified({ kind: 'verified', baseId })
      writer.setRootCheck({
        passedAtMs,
        accusableAtMs: cause === 'accused' ? passedAtMs + pauseMs : accusableAtMs,
        restartCheckAtMs: passedAtMs + RESTART_PAUSE_FACTOR * durationMs,
      })
    })
    this.#deps.onVerified?.()
    this.#count('passed')
    log.info('the state matches its root', { block: block.number, cause })
  }

  /** Begins or continues the repair. In a store with a trie, the trie's new build takes it over from here. */
  #distrust({ baseId }: RootCheckPass, reason: string): void {
    const { store, log } = this.#deps
    this.#count('failed')
    log.error('the state is wrong: this replica stops serving it, and repairs it', { reason })

    // Restart the trie before the pass is forgotten, so that a crash in between cannot lose the finding.
    restartTrie(store)
    this.#save(store.trieStatus().kind === 'none' ? { failure: { baseId, reason } } : {})
    repairState(reason, this.#deps)
  }

  #setPass(pass: RootCheckPass | undefined): void {
    this.#pass = pass
    this.#deps.hold(pass?.block.number)
  }

  #save(marker: RootCheckMarker): void {
    this.#deps.commit((writer) => writer.setRootCheck(marker))
    this.#savedMs = this.#deps.clock.nowMs()
  }
}

/** Returns a pass that has not begun, or undefined if the store's newest state has no root to be compared with. */
function newPass(view: StoreView, startedAtMs: number): RootCheckPass | undefined {
  const repair = view.repairMarker()
  const head = view.heads.head.number

  // Check the state right after a filled gap if the store still has it, because later blocks may have overwritten a
  // wrong value, which the state history would keep.
  const baseBlock = view.baseMarker()?.block ?? view.stateSyncMarker()?.readAt
  const wanted = isUnderRepair(repair) ? head : Math.min(head, repair.unchecked?.to ?? head)
  const number = Math.max(wanted, view.prunedTo, baseBlock?.number ?? 0)

  const header = view.header(number)
  if (header === undefined || !hasStateRoot(view, header)) return undefined
  return { block: refOf(header), baseId: baseIdOf(view) as string, startedAtMs, next: toHex(FIRST_KEY) }
}

/**
 * Reports whether the state after a block must have the root in its header. That does not hold within a healed gap, or
 * for a dev node, which changes its state without a block and may have no roots at all.
 */
function hasStateRoot(view: StoreView, { number, stateRoot }: Header): boolean {
  if (trimZeros(stateRoot).length === 0) return false

  // The base state of a start block has been proven against its root.
  if (view.hasPartialState && number === view.first().number) return true

  const frame = view.provenance(number)
  return frame !== undefined && (['root', 'hash', 'healed'].includes(frame.level) || needsRootCheck(frame))
}

/** Reports whether a pass is at or above all canonical blocks whose roots have not been checked. */
function coversUnchecked(view: StoreView, { block }: RootCheckPass): boolean {
  return Math.min(view.repairMarker().unchecked?.to ?? 0, view.heads.head.number) <= block.number
}
