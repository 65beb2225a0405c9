/**
 * Handles a gap: blocks that this master cannot execute, because its node keeps only recent states.
 *
 * Other masters (its *peers*) normally publish the missing frames. If none does, this master heals the gap
 * (healer.ts). If that is impossible too, it writes a *rebase* record, which skips the gap and continues the
 * feed at a newer start block. Every master that reads a healing frame or a rebase reopens its *executor*,
 * the thread that executes blocks, at the feed's head. A rebase costs the replicas their state, so it is never
 * written for a gap that only timeouts have caused.
 *
 * The code wraps the *chain walker*, which proves the blocks from this master's head up to its node's head. A
 * master is *serving* if its heartbeats report that phase, which they do once it has reached its node's head.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, type ProblemLog, createProblemLog } from '#base/io/logger.ts'
import { orAborted } from '#base/lib/abort.ts'
import { RETAINED_BLOCKS } from '#cluster/feed/fork-choice/tree.ts'
import type { AdvanceResult, Walker } from '#master/chain-walker.ts'
import { isTimeoutOnEitherSide } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import type { ChainSource } from '#master/chain/chain-source.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from '#master/publish/publisher.ts'
import { Fault, faultCode, hasFaultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { isOutage, WAITS_FOR_STATE } from '#master/prove/decide.ts'
import type { Healer } from './healer.ts'

/** A chain walker that also gets past gaps. */
export interface GapWalker extends Pick<Walker, 'advance' | 'head'> {
  /** Returns whether this master is trying to heal a gap. */
  readonly isHealing: () => boolean
  /** Returns whether the feed has got a rebase or healing frames that `advance` has not followed yet. */
  readonly hasFeedCrossed: () => boolean
  /** Returns whether the last walk found the node on a branch that forks below the feed's reorg limit. */
  readonly isForkTooDeep: () => boolean
}

export interface CrossGapDeps {
  readonly client: ExecutionClient
  readonly readBack: ReadBack
  readonly chain: Pick<ChainSource, 'newFeed' | 'open' | 'retention' | 'wasCreatedTooEarly' | 'healingFirst'>
  readonly createHealer: () => Pick<Healer, 'step'>
  readonly executor: ExecutorClient
  readonly publisher: Pick<Publisher, 'append' | 'restart'>
  /**
   * Called with the number of the last block before the gap, whenever this master skips a gap or follows the
   * feed across one.
   */
  readonly onSkip: (after: number) => void
  /** Returns what has timed out, if the node may still have the state for the gap that the last walk has met. */
  readonly takeGapTimeout: () => string | undefined
  readonly clock: Clock
  readonly log: Logger
}

/** Faults which show that waiting will not make healing possible. */
const CANNOT_HEAL: readonly FaultCode[] = ['master/no-trie', 'peer/address', 'peer/no-snap']
/**
 * The number of attempts with the same outcome that healing gets, even if its timeout has passed. Healing
 * aims at the state of one of the node's blocks. Each attempt at which the node lacks that state moves to a
 * newer block, so the last one aims near the node's head.
 */
const ATTEMPTS_MIN = 4
/** Healing is given up once the gap has grown to this multiple of its length at the first successful step. */
const LAG_FACTOR_MAX = 4

interface Timeouts {
  /**
   * How long peers may make no progress before this master writes a rebase. Healing starts after half of that
   * time, so that it is tried before any master rebases.
   */
  readonly peerFillWaitMs?: number | undefined
  /** How long a gap waits for the state of the local store or of a replica, or for healing to continue. */
  readonly stateWaitMs: number
}

/**
 * Wraps a chain walker with gap handling. Each call of `advance` takes at most one step across a gap, and
 * returns `gap` until the gap has been crossed.
 */
export function crossGaps(
  walk: Walker,
  deps: CrossGapDeps,
  { peerFillWaitMs = masterLimits.gapFillTimeoutMs.value, stateWaitMs }: Timeouts,
): GapWalker {
  const { chain, executor, publisher, readBack, clock, log } = deps
  const healing = new Healing({ peerFillWaitMs, stateWaitMs }, deps)

  // The hash of the block at which the feed began or was last rebased, and the number of the feed's last
  // healing frame, both from when the executor was last opened.
  let openedAt = readBack.base().base.hash
  let openedHealingTo = -1
  /** The feed's head at the time when this master last ran into a gap below that head. */
  let gapBelow: BlockHash | undefined
  let isForkTooDeep = false

  const hasFeedCrossed = (): boolean =>
    readBack.base().base.hash !== openedAt || readBack.healingTo() !== openedHealingTo

  const waiting = createProblemLog(log, {
    message: 'node lacks the state for the next blocks; waiting for frames from another master',
    resolved: 'executing blocks again',
  })
  const tooEarly = createProblemLog(log, {
    message:
      "node lacks the state for the next blocks, as after a deep reorg; the feed resumes once the node's chain has grown enough for a start block above its end",
    resolved: 'the feed has resumed',
  })
  const tooSlow = createProblemLog(log, {
    message:
      'node is too slow to serve the state for the next block; retrying. If this lasts, raise --client-timeout',
    resolved: 'node serves the state in time again',
  })
  /**
   * The heads of the node and the feed when a rebase last failed because its start block was not above the
   * feed's head. There is no point in retrying until one of them moves.
   */
  let tooEarlyAt: { readonly client: BlockHash; readonly feed: BlockHash } | undefined

  /** The peers' progress counter, and when this master encountered the gap or last saw the counter rise. */
  let lastProgress: { readonly progress: number; readonly sinceMs: number } | undefined
  /**
   * Returns whether a peer may still fill the gap, because the peers have published a frame or the feed's
   * head has moved within `waitMs`. The phase in their heartbeats would not show this, since a master does
   * not report `serving` until it has reached its node's head.
   */
  const mayPeerFill = (waitMs: number): boolean => {
    const progress = readBack.peerProgress()
    if (progress === undefined) return false
    if (lastProgress?.progress !== progress) lastProgress = { progress, sinceMs: clock.nowMs() }
    return clock.nowMs() - lastProgress.sinceMs < waitMs
  }

  /** The count of the peers' heartbeats that announce healing, and when it last rose. */
  let peerHealing = { heartbeats: readBack.healingHeartbeats(), atMs: Number.NEGATIVE_INFINITY }
  /** Returns whether a peer has recently announced that it is healing the gap. */
  const isPeerHealing = (): boolean => {
    const heartbeats = readBack.healingHeartbeats()
    if (heartbeats !== peerHealing.heartbeats) peerHealing = { heartbeats, atMs: clock.nowMs() }
    return clock.nowMs() - peerHealing.atMs < peerFillWaitMs
  }

  /** Publishes a rebase. If the record is not accepted or not read back yet, the next head retries. */
  const writeRebase = async (after: BlockRef, target: BlockRef, signal: AbortSignal): Promise<void> => {
    const postpone = (startNumber: number): void => {
      tooEarlyAt = { client: target.hash, feed: after.hash }
      tooEarly.report({ feedEnd: describeBlock(after), blocksNeeded: after.number + 1 - startNumber })
    }

    // Do not search for a start block while even the node's head is too low, because that takes hundreds of calls.
    if (target.number <= after.number) return postpone(target.number)

    const { base, baseHeader, startBlock } = await chain.newFeed({ executor, occasion: 'gap' })
    assert(startBlock !== undefined, 'only an attached feed has gaps')
    if (base.number <= after.number) return postpone(base.number)

    log.warn('no master has the state to execute the next blocks; skipping the feed ahead to a newer block', {
      feedEnd: describeBlock(after),
      resumesAt: describeBlock(base),
      skippedBlocks: base.number - after.number - 1,
    })
    deps.onSkip(after.number)
    await orAborted(publisher.append({ kind: 'rebase', after, base, baseHeader, startBlock }), signal)
  }

  /**
   * Reopens the executor at the feed's head after a rebase, and while healing frames arrive. It also drops
   * the queued frames, because fork choice would refuse them in both cases.
   */
  const followFeed = async (): Promise<void> => {
    const { base, after = base } = readBack.base()
    const healingTo = readBack.healingTo()
    const isRebased = base.hash !== openedAt
    const mustReopen = hasFeedCrossed() || walk.head().number <= healingTo
    if (!mustReopen) return

    deps.onSkip(isRebased ? after.number : walk.head().number)
    if (isRebased) healing.end()

    publisher.restart()
    walk.restart(await chain.open(readBack, executor))
    openedAt = base.hash
    openedHealingTo = healingTo
  }

  /**
   * Heals or skips the gap, unless a peer is likely to close it.
   *
   * @param timeout what has timed out, if the node may still have the state
   */
  const cross = async (target: BlockRef, signal: AbortSignal, timeout?: string): Promise<'gap'> => {
    const head = readBack.heads()?.head as BlockRef

    // This master is responsible for healing if the peers have stalled, or if it took the last step of a
    // healing that has begun. It then is the master that last moved the feed's head. `healingTo` is the
    // number of the feed's last healing frame, or -1.
    const hasHealingBegun = walk.head().number <= readBack.healingTo()
    const havePeersStalled = !mayPeerFill(peerFillWaitMs / 2)
    const isResponsible = havePeersStalled || (hasHealingBegun && readBack.hasMovedHead())

    // Healing may continue at any time, but may begin only while no other master is serving. `mayRebase`
    // checks that, because it is also the condition for a rebase.
    const mayHeal = isResponsible && (hasHealingBegun || readBack.mayRebase())
    if (mayHeal && (await healing.attempt(target.number - head.number, signal))) return 'gap'

    // If the gap was left to healing, let the next walk execute its blocks on a replica's state after all.
    if (mayHeal && !hasHealingBegun && chain.healingFirst?.giveUp(walk.head())) return 'gap'

    if (timeout !== undefined) {
      tooSlow.report({ feedEnd: describeBlock(head), reason: timeout })
      return 'gap'
    }

    // Rebase if healing has failed and the peers have stalled for long enough. A peer that is healing gets more time,
    // because one step may be slow, but not unlimited time, because the step may also hang.
    const waitMs = peerFillWaitMs + (isPeerHealing() ? stateWaitMs : 0)
    if (mayHeal && !mayPeerFill(waitMs) && readBack.mayRebase()) await writeRebase(head, target, signal)
    else waiting.report({ feedEnd: describeBlock(head) })
    return 'gap'
  }

  return {
    head: () => walk.head(),
    isHealing: () => healing.isActive(),
    hasFeedCrossed,
    isForkTooDeep: () => isForkTooDeep,

    async advance(target, signal) {
      await followFeed()
      if (isHealing(readBack)) return cross(target, signal)

      // Do not retry while the last rebase would fail again for the same reason.
      const isUnchanged =
        tooEarlyAt?.client === target.hash && tooEarlyAt.feed === readBack.heads()?.head.hash
      if (isUnchanged) return 'gap'

      // Walk towards the target. If the walker must wait for the local store or a replica, start the clock of
      // a stall, so that this wait counts towards healing's timeouts.
      const outcome = await walk.advance(target, signal).catch((error: unknown) => {
        if (hasFaultCode(error, WAITS_FOR_STATE)) healing.stall()
        if (faultCode(error) === 'master/store-not-ready') healing.awaitStore()
        throw error
      })

      const timeout = deps.takeGapTimeout()
      const feedHead = readBack.heads()?.head
      assert(feedHead !== undefined, 'a joined feed has a head')
      isForkTooDeep = await forksBelowReorgLimit({ target, feedHead, outcome }, deps)

      // Without a gap there is nothing to cross. Once the target is reached, forget the last gap.
      if (outcome !== 'gap') {
        if (outcome === 'reached') {
          lastProgress = undefined
          tooEarly.resolved()
          healing.end()
        }
        waiting.resolved()
        tooSlow.resolved()
        return outcome
      }

      // Do not cross the gap yet if this master's last blocks are still on their way to the feed.
      const localHead = walk.head()
      if (localHead.number > feedHead.number) return outcome

      // If the feed is ahead of this master, wait for the node's next head, at which the walker takes the
      // peers' blocks from the feed. If it then runs into a gap below the same feed head again, the node has
      // left the peers' branch, and the gap must be crossed.
      if (localHead.number < feedHead.number && gapBelow !== feedHead.hash) {
        gapBelow = feedHead.hash
        return outcome
      }

      return cross(target, signal, timeout)
    },
  }
}

/**
 * Returns whether the node has another block than the feed at a height at which fork choice ignores frames.
 * The walker cannot tell, because it can undo more blocks than fork choice does. Only a rebase lets the feed
 * continue on such a branch.
 */
async function forksBelowReorgLimit(
  { target, feedHead, outcome }: { target: BlockRef; feedHead: BlockRef; outcome: AdvanceResult },
  { readBack, executor, client }: CrossGapDeps,
): Promise<boolean> {
  const number = Math.min(target.number, feedHead.number - RETAINED_BLOCKS)
  if (number < readBack.base().base.number || outcome === 'left') return false

  // Spare the node a call if the local chain is known to be the node's.
  const hash =
    outcome === 'reached'
      ? await executor.request('hashAt', { number })
      : (await fetchRef(client, number))?.hash
  if (hash === undefined || readBack.hasBlock({ number, hash })) return false

  // The feed may only have forgotten that height. Check this last, because it copies the whole chain.
  return readBack.canonical().some((block) => block.number === number)
}

/** Returns whether the feed's head is in a gap that a master has begun to heal. */
function isHealing(readBack: ReadBack): boolean {
  return (readBack.heads()?.head.number ?? 0) <= readBack.healingTo()
}

/** A period during which the feed's head has not moved. */
interface Stall {
  readonly head: BlockHash
  readonly sinceMs: number
  /** The number of attempts at healing in this period, by outcome: a fault code, or `published`. */
  readonly attempts: Map<string, number>
}

/** Runs the healer, and decides how long its failures are tolerated. */
class Healing {
  readonly #timeouts: Record<keyof Timeouts, number>
  readonly #deps: CrossGapDeps
  readonly #problem: ProblemLog

  #healer: Pick<Healer, 'step'> | undefined
  /** The length of the gap at the first step that succeeded, and the time of that step. */
  #first: { readonly lag: number; readonly atMs: number } | undefined
  #stall: Stall | undefined

  /** Until this time, heartbeats announce that this master is healing, so that its peers do not rebase. */
  #activeUntilMs = 0
  /**
   * Set if the last attempt gave up. Further attempts are then announced only once they succeed, because two masters
   * that cannot heal could otherwise keep each other from rebasing.
   */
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
      goesOn = await this.#step(lag, signal)
      return goesOn
    } finally {
      this.#hasGivenUp = !goesOn
      this.#activeUntilMs = goesOn ? this.#deps.clock.nowMs() + this.#timeouts.peerFillWaitMs : 0
    }
  }

  /**
   * Announces healing while this master waits for its local store, for at most `stateWaitMs`, so that a peer
   * without a store does not skip the gap meanwhile.
   */
  awaitStore(): void {
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs - this.stall().sinceMs < this.#timeouts.stateWaitMs)
      this.#activeUntilMs = nowMs + this.#timeouts.peerFillWaitMs
  }

  /** Returns whether an attempt is running, or another one is about to follow. */
  isActive(): boolean {
    return this.#deps.clock.nowMs() < this.#activeUntilMs
  }

  /**
   * Runs one step of the healer, and returns whether healing should go on. It should not if the gap keeps
   * growing, if the node cannot serve its trie or no member has one, or if the feed's head has stood still
   * for too long.
   */
  async #step(lag: number, signal: AbortSignal): Promise<boolean> {
    const { chain, readBack, createHealer, clock } = this.#deps
    const { peerFillWaitMs, stateWaitMs } = this.#timeouts

    // Do not heal a feed that starts at genesis, which has no `retention`, or one that was created while the
    // node was still syncing, and so must skip ahead.
    if (chain.retention === undefined || (await chain.wasCreatedTooEarly())) return false

    // Give up if the gap keeps growing, because the state then changes faster than it is healed.
    const first = this.#first
    if (first && lag > LAG_FACTOR_MAX * first.lag && clock.nowMs() - first.atMs > stateWaitMs) return false

    const { sinceMs, attempts } = this.stall()
    /** Counts an attempt with this outcome, and returns whether another is allowed at the feed's current head. */
    const mayRetry = (timeoutMs: number, outcome: string): boolean => {
      const count = 1 + (attempts.get(outcome) ?? 0)
      attempts.set(outcome, count)
      return count < ATTEMPTS_MIN || clock.nowMs() - sinceMs < timeoutMs
    }

    try {
      this.#healer ??= createHealer()
      await orAborted(this.#healer.step(signal), signal)
      this.#first ??= { lag, atMs: clock.nowMs() }

      // Limit successful steps too, because the head does not move if fork choice refuses their frames.
      return mayRetry(2 * peerFillWaitMs, 'published')
    } catch (error) {
      if (!(error instanceof Fault) || isOutage(error) || signal.aborted) throw error

      // Do not log a short wait for state, because a store needs a moment to apply the frames of each step.
      const waitsForState = WAITS_FOR_STATE.includes(error.code)
      if (!waitsForState || clock.nowMs() - sinceMs >= peerFillWaitMs)
        this.#problem.report({ reason: error.message })

      // Wait out a slow JSON-RPC call like an outage, however long it takes.
      const isSlow = isTimeoutOnEitherSide(error)
      if (isSlow && error.code !== 'peer/lost') return true

      // Use the timeout for state if a store, a replica or a slow P2P port is awaited, or if the gap is already
      // partly healed.
      if (waitsForState || isSlow || isHealing(readBack)) return mayRetry(stateWaitMs, error.code)
      return !CANNOT_HEAL.includes(error.code) && mayRetry(2 * peerFillWaitMs, error.code)
    }
  }

  /** Returns the stall at the feed's current head. The first call at each head starts a new one. */
  stall(): Stall {
    const hash = this.#deps.readBack.heads()?.head.hash as BlockHash
    if (this.#stall?.head !== hash)
      this.#stall = { head: hash, sinceMs: this.#deps.clock.nowMs(), attempts: new Map() }
    return this.#stall
  }

  /** Resets everything for the next gap, once this one has been crossed. */
  end(): void {
    this.#healer = undefined
    this.#first = undefined
    this.#activeUntilMs = 0
    this.#hasGivenUp = false
    this.#problem.resolved()
  }
}
