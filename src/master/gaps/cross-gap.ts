/**
 * Handles a gap: blocks that this master cannot execute, because its node keeps only recent states.
 *
 * Serving peers normally publish the missing frames. If there are none, this master heals the gap (healer.ts). If that
 * is impossible too, it writes a rebase record, which continues the feed at a newer block. Every master that reads
 * either reopens its executor at the feed's head.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, type ProblemLog, createProblemLog } from '#base/io/logger.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { Walker } from '#master/chain-walker.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from '#master/publish/publisher.ts'
import { Fault, faultCode, hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { isOutage, WAITS_FOR_STATE } from '#master/prove/decide.ts'
import type { Healer } from './healer.ts'

export interface CrossGapDeps {
  readonly readBack: ReadBack
  readonly chain: Pick<ChainSource, 'newFeed' | 'open' | 'retention' | 'wasCreatedTooEarly'>
  readonly createHealer: () => Pick<Healer, 'step'>
  readonly executor: ExecutorClient
  readonly publisher: Pick<Publisher, 'append' | 'restart'>
  /** Called with the number of the feed's last block before this master writes a rebase, or follows one. */
  readonly onSkip: (after: number) => void
  readonly clock: Clock
  readonly log: Logger
}

/** Faults which show that waiting will not make healing possible. */
const CANNOT_HEAL: readonly FaultCode[] = ['master/no-trie', 'peer/address', 'peer/no-snap']
/** Even after a timeout, healing must fail this often in the same way. By then the pivot is near the node's head. */
const ATTEMPTS_MIN = 4
/** Healing is given up once the gap has grown to this multiple of its length. */
const LAG_FACTOR_MAX = 4

interface Timeouts {
  /** How long peers may make no progress before a rebase. Healing starts after half of it, so that it comes first. */
  readonly peerFillWaitMs?: number | undefined
  /** How long a gap waits for a member's state, or for healing to continue. */
  readonly stateWaitMs: number
}

/**
 * Wraps a chain walker with gap handling.
 */
export function crossGaps(
  walk: Walker,
  deps: CrossGapDeps,
  { peerFillWaitMs = masterLimits.gapFillTimeoutMs.value, stateWaitMs }: Timeouts,
): Pick<Walker, 'advance' | 'head'> & { readonly isHealing: () => boolean } {
  const { chain, executor, publisher, readBack, clock, log } = deps
  let { hash: openedAt } = readBack.base().base
  let openedHealingTo = -1
  const healing = new Healing({ peerFillWaitMs, stateWaitMs }, deps)
  /** The feed's head when a gap below it was last encountered. */
  let gapBelow: BlockHash | undefined
  const waiting = createProblemLog(log, {
    message: 'node lacks the state for the next blocks; waiting for frames from another master',
    resolved: 'executing blocks again',
  })
  const tooEarly = createProblemLog(log, {
    message:
      "node lacks the state for the next blocks, as after a deep reorg; the feed resumes once the node's chain has grown enough for a start block above its end",
    resolved: 'the feed has resumed',
  })
  /** The heads of the node and the feed at which the start block was too low. Nothing changes until one moves. */
  let tooEarlyAt: { readonly client: BlockHash; readonly feed: BlockHash } | undefined

  /** The peers' progress counter, and when this master encountered the gap or last saw the counter rise. */
  let lastProgress: { readonly progress: number; readonly sinceMs: number } | undefined
  /**
   * Returns whether a peer may still fill the gap. Such a peer does not report `serving` until it has reached
   * the head.
   */
  const mayPeerFill = (waitMs: number): boolean => {
    const progress = readBack.peerProgress()
    if (progress === undefined) return false
    if (lastProgress?.progress !== progress) lastProgress = { progress, sinceMs: clock.nowMs() }
    return clock.nowMs() - lastProgress.sinceMs < waitMs
  }

  let peerHealing = { heartbeats: readBack.healingHeartbeats(), atMs: Number.NEGATIVE_INFINITY }
  const isPeerHealing = (): boolean => {
    const heartbeats = readBack.healingHeartbeats()
    if (heartbeats !== peerHealing.heartbeats) peerHealing = { heartbeats, atMs: clock.nowMs() }
    return clock.nowMs() - peerHealing.atMs < peerFillWaitMs
  }

  /** Publishes a rebase. If the record is not accepted or not read back yet, the next head retries. */
  const writeRebase = async (after: BlockRef, target: BlockRef, signal: AbortSignal): Promise<void> => {
    const { base, baseHeader, startBlock } = await chain.newFeed({ executor, occasion: 'gap' })
    assert(startBlock !== undefined, 'only an attached feed has gaps')
    if (base.number <= after.number) {
      tooEarlyAt = { client: target.hash, feed: after.hash }
      return tooEarly.report({ feedEnd: describeBlock(after), blocksNeeded: after.number + 1 - base.number })
    }
    log.warn('no master has the state to execute the next blocks; skipping the feed ahead to a newer block', {
      feedEnd: describeBlock(after),
      resumesAt: describeBlock(base),
      skippedBlocks: base.number - after.number - 1,
    })
    deps.onSkip(after.number)
    await orAborted(publisher.append({ kind: 'rebase', after, base, baseHeader, startBlock }), signal)
  }

  /** Reopens the executor after a rebase, and along with healing. Queued frames would be refused in both cases. */
  const followFeed = async (): Promise<void> => {
    const { base, after = base } = readBack.base()
    const healingTo = readBack.healingTo()
    if (base.hash === openedAt && healingTo === openedHealingTo && walk.head().number > healingTo) return
    deps.onSkip(base.hash === openedAt ? walk.head().number : after.number)
    if (base.hash !== openedAt) healing.end()
    publisher.restart()
    walk.restart(await chain.open(readBack, executor))
    openedAt = base.hash
    openedHealingTo = healingTo
  }

  /** Heals or skips the gap, unless a peer is likely to close it. */
  const cross = async (target: BlockRef, signal: AbortSignal): Promise<'gap'> => {
    const head = readBack.heads()?.head as BlockRef
    const isBegun = walk.head().number <= readBack.healingTo()
    const isOwnTurn = !mayPeerFill(peerFillWaitMs / 2) || (isBegun && readBack.hasMovedHead())
    const mayHeal = isOwnTurn && (isBegun || readBack.mayRebase())
    if (mayHeal && (await healing.attempt(target.number - head.number, signal))) return 'gap'
    // One step of healing may take longer than the wait for a peer's frames, but it may also hang.
    const waitMs = peerFillWaitMs + (isPeerHealing() ? stateWaitMs : 0)
    if (mayHeal && !mayPeerFill(waitMs) && readBack.mayRebase()) await writeRebase(head, target, signal)
    else waiting.report({ feedEnd: describeBlock(head) })
    return 'gap'
  }

  return {
    head: () => walk.head(),
    isHealing: () => healing.isActive(),
    async advance(target, signal) {
      await followFeed()
      if (isHealing(readBack)) return cross(target, signal)
      const isUnchanged =
        tooEarlyAt?.client === target.hash && tooEarlyAt.feed === readBack.heads()?.head.hash
      if (isUnchanged) return 'gap'
      const outcome = await walk.advance(target, signal).catch((error: unknown) => {
        if (hasFaultCode(error, WAITS_FOR_STATE)) healing.stall()
        if (faultCode(error) === 'master/store-not-ready') healing.awaitStore()
        throw error
      })
      const head = readBack.heads()?.head
      assert(head !== undefined, 'a joined feed has a head')
      if (outcome !== 'gap') {
        if (outcome === 'reached') {
          lastProgress = undefined
          tooEarly.resolved()
          healing.end()
        }
        waiting.resolved()
        return outcome
      }
      const own = walk.head()
      // Local blocks may still be in flight to the feed.
      if (own.number > head.number) return outcome
      // Other masters' blocks are applied from the feed at the next head. A second gap means that the node
      // has left their branch.
      if (own.number < head.number && gapBelow !== head.hash) {
        gapBelow = head.hash
        return outcome
      }
      return cross(target, signal)
    },
  }
}

/** Returns whether the feed's head is in a gap that a master has begun to heal. */
function isHealing(readBack: ReadBack): boolean {
  return (readBack.heads()?.head.number ?? 0) <= readBack.healingTo()
}

interface Stall {
  readonly head: BlockHash
  readonly sinceMs: number
  /** The attempts that have had each outcome. */
  readonly attempts: Map<string, number>
}

/** Runs the healer, and decides how long its failures are tolerated. */
class Healing {
  readonly #timeouts: Record<keyof Timeouts, number>
  readonly #deps: CrossGapDeps
  readonly #problem: ProblemLog
  #healer: Pick<Healer, 'step'> | undefined
  /** The first step that succeeded. */
  #first: { readonly lag: number; readonly atMs: number } | undefined
  #stall: Stall | undefined
  #activeUntilMs = 0
  /** Later attempts then count as active only if they succeed, or two masters could keep each other waiting. */
  #hasGivenUp = false

  constructor(timeouts: Record<keyof Timeouts, number>, deps: CrossGapDeps) {
    this.#timeouts = timeouts
    this.#deps = deps
    this.#problem = createProblemLog(deps.log, {
      message: 'cannot heal the gap in the feed; if this lasts, replicas must copy the state again',
      resolved: 'the feed has crossed the gap',
    })
  }

  /**
   * Takes one step. Resolves with false if the gap must be skipped instead.
   *
   * @param lag the number of blocks by which the feed is behind the node
   */
  async attempt(lag: number, signal: AbortSignal): Promise<boolean> {
    if (!this.#hasGivenUp) this.#activeUntilMs = Number.POSITIVE_INFINITY
    let goesOn = false
    try {
      return (goesOn = await this.#step(lag, signal))
    } finally {
      this.#hasGivenUp = !goesOn
      this.#activeUntilMs = goesOn ? this.#deps.clock.nowMs() + this.#timeouts.peerFillWaitMs : 0
    }
  }

  /** Counts a wait for the local store as an attempt, so that a peer without one does not skip the gap meanwhile. */
  awaitStore(): void {
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs - this.stall().sinceMs < this.#timeouts.stateWaitMs)
      this.#activeUntilMs = nowMs + this.#timeouts.peerFillWaitMs
  }

  /** Returns whether an attempt is running, or another one is about to follow. */
  isActive(): boolean {
    return this.#deps.clock.nowMs() < this.#activeUntilMs
  }

  async #step(lag: number, signal: AbortSignal): Promise<boolean> {
    const { chain, readBack, createHealer, clock } = this.#deps
    const { peerFillWaitMs, stateWaitMs } = this.#timeouts
    if (chain.retention === undefined || (await chain.wasCreatedTooEarly())) return false
    // The state may change faster than it is healed.
    const first = this.#first
    if (first && lag > LAG_FACTOR_MAX * first.lag && clock.nowMs() - first.atMs > stateWaitMs) return false
    const { sinceMs, attempts } = this.stall()
    const isWithin = (ms: number, outcome: string): boolean => {
      const count = 1 + (attempts.get(outcome) ?? 0)
      attempts.set(outcome, count)
      return count < ATTEMPTS_MIN || clock.nowMs() - sinceMs < ms
    }
    try {
      await orAborted((this.#healer ??= createHealer()).step(signal), signal)
      this.#first ??= { lag, atMs: clock.nowMs() }
      return isWithin(2 * peerFillWaitMs, 'published') // the frames may be refused
    } catch (error) {
      if (!(error instanceof Fault) || isOutage(error) || signal.aborted) throw error
      const waitsForState = WAITS_FOR_STATE.includes(error.code)
      // After each step, a store needs a moment to apply the frames.
      if (!waitsForState || clock.nowMs() - sinceMs >= peerFillWaitMs)
        this.#problem.report({ reason: error.message })
      if (waitsForState || isHealing(readBack)) return isWithin(stateWaitMs, error.code)
      return !CANNOT_HEAL.includes(error.code) && isWithin(2 * peerFillWaitMs, error.code)
    }
  }

  /** Returns the record of the wait at the feed's current head. The first call starts that wait. */
  stall(): Stall {
    const hash = this.#deps.readBack.heads()?.head.hash as BlockHash
    if (this.#stall?.head !== hash)
      this.#stall = { head: hash, sinceMs: this.#deps.clock.nowMs(), attempts: new Map() }
    return this.#stall
  }

  end(): void {
    this.#healer = this.#first = undefined
    this.#activeUntilMs = 0
    this.#hasGivenUp = false
    this.#problem.resolved()
  }
}
