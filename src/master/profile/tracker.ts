/**
 * Keeps a master's node profile current. The node is probed again after each reconnect, because it may have
 * been restarted with other flags or replaced, and after it has refused a call that its profile lists as
 * offered. Probes back off while the refusals last. A rare routine probe corrects whatever else has changed.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Logger } from '#base/io/logger.ts'
import type { SideChains } from '#cluster/link/codec/master-status.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader } from '#master/client/fetch.ts'
import { probeClient } from './probe.ts'
import {
  canStart,
  type ClientProfile,
  lacksOnlyExecutionState,
  lacksRecentBlocks,
  PROOF_WINDOW_BLOCKS_MIN,
  stateSourceOf,
} from './profile.ts'

const CHECK_INTERVAL_MS = 500
/** Delays between probes while the node refuses what a master needs. */
const RETRY = { minMs: 1_000, maxMs: 30_000 }
/** Delays between routine probes. They start short if witnesses were refused, in case that was temporary. */
const ROUTINE = { minMs: 5_000, maxMs: 600_000 }
/** Pauses before the probes that confirm that a master cannot work with the node. */
const CONFIRM_AFTER_MS = [500, 1_000]

export interface ProfileDeps {
  /** The connection for witnesses. */
  readonly heavy: ExecutionClient
  /**
   * Returns whether the master has a local store whose state is verified, and can therefore do without
   * witnesses and proofs.
   */
  readonly hasProvenStore?: (() => boolean) | undefined
  readonly clock: Clock
  readonly log: Logger
}

/** Holds the current profile of one node, and decides when to probe it again. */
export class ProfileTracker {
  readonly #client: ExecutionClient
  readonly #deps: ProfileDeps

  #profile: ClientProfile
  /** The connection that the profile describes. */
  #connection: number | undefined
  #probing: Promise<ClientProfile> | undefined
  /** True if a refusal or a failed probe has made another probe necessary. */
  #needsProbe = false

  /** True once any profile has offered enough for a master without a local store to start (`canStart`). */
  #couldStart: boolean
  #servesChanges = false
  #sideChains: SideChains = 'unknown'

  /**
   * Probes the node for the first time.
   *
   * @throws the errors of probeClient
   */
  static async open(client: ExecutionClient, deps: ProfileDeps): Promise<ProfileTracker> {
    const connection = client.connection?.().id

    // Accept a node that offers enough to start without a local store. With a verified store, the node need
    // only have its recent blocks.
    const isAcceptable = (found: ClientProfile): boolean =>
      canStart(found) || (deps.hasProvenStore?.() === true && !lacksRecentBlocks(found))

    const tracker = new ProfileTracker(client, await probeAndConfirm(client, deps, isAcceptable), deps)
    tracker.#connection = connection
    return tracker
  }

  private constructor(client: ExecutionClient, profile: ClientProfile, deps: ProfileDeps) {
    this.#client = client
    this.#profile = profile
    this.#couldStart = canStart(profile)
    this.#deps = deps
  }

  now(): ClientProfile {
    return this.#profile
  }

  /** Returns false from a reconnect until the next probe, because the node may have been replaced. */
  isCurrent(): boolean {
    return this.#connection === this.#client.connection?.().id
  }

  /** Returns whether the node gives this master what it needs to prove blocks. */
  isSufficient(): boolean {
    return this.servesState() || this.#servesChanges || this.#deps.hasProvenStore?.() === true
  }

  /** Returns whether a change source has proven a block while the node served no state to execute it on. */
  servesChanges(): boolean {
    return this.#servesChanges
  }

  /**
   * Records that a change source has proven a block. That matters only if the node offers all that a master
   * needs, except for the state to execute blocks on.
   */
  observeChanges(): void {
    this.#servesChanges ||= lacksOnlyExecutionState(this.#profile)
  }

  /**
   * Returns whether blocks can be executed on the node's state. It stays false until the node has once
   * offered enough for a master without a store to start.
   */
  servesState(): boolean {
    return this.#couldStart && stateSourceOf(this.#profile) !== undefined
  }

  /** Schedules a probe, because the node has refused a call. */
  doubt(): void {
    this.#needsProbe = true
  }

  /**
   * Probes the node now, or joins the probe in progress.
   *
   * @throws the errors of probeClient
   */
  refresh(): Promise<ClientProfile> {
    this.#probing ??= this.#probe().finally(() => {
      this.#probing = undefined
    })
    return this.#probing
  }

  /**
   * Returns whether the node still served the block that its last reorg dropped. This is informational, and
   * nothing may rely on it.
   */
  sideChains(): SideChains {
    return this.#sideChains
  }

  /**
   * Checks whether the node still serves a block that has just left its chain. A probe cannot find that out,
   * because it takes a real reorg.
   */
  async observeReorg(dropped: BlockHash): Promise<void> {
    try {
      this.#sideChains = (await fetchHeader(this.#client, dropped)) === undefined ? 'dropped' : 'kept'
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (error.code === 'master/client-error') this.#sideChains = 'dropped'
    }
  }

  /** Probes the node whenever that is due, and calls `onChecked` regularly, until the signal is aborted. */
  async run(onChecked: () => void, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps
    const retry = new Backoff(RETRY)
    const routine = new Backoff(ROUTINE)

    /** The most blocks below its head for which the node has ever kept the state. */
    let windowMax = 0
    const nextRoutineMs = (): number => {
      const { isDev, witness, notReadyReason, state } = this.#profile
      const window = (state.kind === 'refused' ? undefined : state.window) ?? 0
      windowMax = Math.max(windowMax, window)

      // Probe more often while the profile may improve: the node is not ready, serves no witnesses, or keeps
      // clearly fewer states than it once did. A restarted node regains its states block by block.
      const isComplete =
        (isDev || witness.kind === 'offered') && window + PROOF_WINDOW_BLOCKS_MIN >= windowMax
      if (!isComplete || notReadyReason !== undefined) return clock.nowMs() + routine.nextMs()

      routine.reset()
      return clock.nowMs() + ROUTINE.maxMs
    }

    let retryAtMs = clock.nowMs()
    let routineAtMs = nextRoutineMs()
    let seen = this.#connection

    while (!signal.aborted) {
      await waitForTick(clock, CHECK_INTERVAL_MS, signal)
      onChecked()
      if (!this.#client.connected()) continue

      // Start the backoff over after a reconnect or a long time without a probe.
      const connection = this.#client.connection?.().id
      if (connection !== seen || clock.nowMs() > retryAtMs + RETRY.maxMs) retry.reset()
      if (connection !== seen) retryAtMs = clock.nowMs()
      seen = connection

      const isWanted = this.#needsProbe || connection !== this.#connection || !this.isSufficient()
      const isDue = clock.nowMs() >= retryAtMs && (isWanted || clock.nowMs() >= routineAtMs)
      if (!isDue) continue

      try {
        await this.refresh()
        routineAtMs = nextRoutineMs()
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        this.doubt()
        // Log only at the debug level, because the master's other loops report a node that does not respond.
        log.debug('cannot probe node', { reason: messageOf(error) })
      }
      retryAtMs = clock.nowMs() + retry.nextMs()
    }
  }

  async #probe(): Promise<ClientProfile> {
    const connection = this.#client.connection?.().id
    this.#needsProbe = false

    const hasServed = this.servesState()
    const isAcceptable = (found: ClientProfile) => !hasServed || stateSourceOf(found) !== undefined
    const found = await probeAndConfirm(this.#client, this.#deps, isAcceptable)

    // Keep the old profile if the node has become a development node (such as anvil) or stopped being one,
    // because that decided the settings with which the feed was created.
    if (found.isDev === this.#profile.isDev) this.#profile = found
    this.#couldStart ||= canStart(this.#profile)
    this.#connection = connection
    return this.#profile
  }
}

/**
 * Probes the node, and repeats the probe a few times while its result is unacceptable, because a refusal may
 * have been temporary.
 */
async function probeAndConfirm(
  client: ExecutionClient,
  { heavy, clock }: ProfileDeps,
  isAcceptable: (profile: ClientProfile) => boolean,
): Promise<ClientProfile> {
  let profile = await probeClient(client, heavy)
  for (const pauseMs of CONFIRM_AFTER_MS) {
    if (isAcceptable(profile) || profile.notReadyReason !== undefined) break
    await clock.sleep(pauseMs)
    profile = await probeClient(client, heavy)
  }
  return profile
}
