/**
 * Distinguishes a gap from a transient error when the node refuses the state that a block reads.
 *
 * A gap may make the feed skip blocks permanently. It is therefore reported at once only if the node itself
 * reports that it has pruned the state. If only the node's profile suggests so, the refusal must persist, and
 * a new probe must show that the node serves newer blocks.
 *
 * Lasting timeouts make a gap too, so that it is healed or executed on a replica's state. They are no evidence
 * that the state is gone, however, so they are tracked apart from refusals, and the feed never skips such a gap.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { isTimeoutOnEitherSide } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'
import { fetchClaims } from '#master/profile/probe.ts'
import { oldestAt, PROOF_WINDOW_BLOCKS_MIN } from '#master/profile/profile.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import { type Failure, PRUNED } from './prover.ts'

/** How long a block must be refused before it counts as a gap. */
const GAP_AFTER_MS = 15_000
/**
 * A refused block that is at most this far above a known gap belongs to that gap, and need not wait. This is the number
 * of blocks that a master fetches at once.
 */
const GAP_REACH_BLOCKS = 8
/** The most refused blocks that are tracked. At the limit, all are forgotten. */
const REFUSED_BLOCKS_MAX = 1_024

/** The numbers of the oldest blocks whose state a node has. It may have the values of all blocks, but only recent tries. */
interface Oldest {
  /** The node's head. */
  readonly head: number
  /** The oldest state according to the node's `eth_capabilities`, or 0 if it reports none. */
  readonly claimed: number
  /** The oldest state whose values the node serves. */
  readonly withValues: number
  /** The oldest state for which it serves proofs, or Infinity if it serves none. Its witnesses may reach further back. */
  readonly withProofs: number
}

/** The blocks that have failed in one way. */
class Failures {
  /** The blocks by hash, with the time of the first failure. */
  readonly blocks = new Map<string, { readonly sinceMs: number; isGap: boolean }>()
  /** The number of the highest block that was found to be in a gap. */
  lastGap = Number.NEGATIVE_INFINITY
}

/** Tracks which states a node still has, and which blocks it keeps refusing. */
export class StateRetention {
  readonly #client: ExecutionClient
  readonly #profile: ProfileTracker
  readonly #clock: Clock

  readonly #refusals = new Failures()
  readonly #timeouts = new Failures()

  constructor(client: ExecutionClient, profile: ProfileTracker, clock: Clock) {
    this.#client = client
    this.#profile = profile
    this.#clock = clock
  }

  /**
   * Returns the oldest states that the node retains now.
   *
   * @throws the errors of ExecutionClient.request
   */
  async oldest(): Promise<Oldest> {
    const [latest, claims] = await Promise.all([fetchRef(this.#client, 'latest'), fetchClaims(this.#client)])
    const head = latest?.number ?? 0
    const { state, stateproofs } = this.#profile.now()

    // Each bound narrows the previous one: values need a state that the node claims to have, and proofs need
    // its values. `state` and `stateproofs` are the ranges that the last probe has measured.
    const claimed = claims.state?.oldest ?? 0
    const withValues = Math.max(claimed, state.kind === 'refused' ? 0 : oldestAt(state, head))
    const withProofs = Math.max(withValues, claims.stateproofs?.oldest ?? 0, oldestAt(stateproofs, head))
    return { head, claimed, withValues, withProofs }
  }

  /**
   * Returns whether only timeouts have put a block into a gap, so that the node may still have its parent's state.
   * They may be those of the block's own requests, or of the probe that has measured what the node retains.
   *
   * @param failures the failed attempts to prove the block
   * @throws the errors of ExecutionClient.request
   */
  async mayHaveState({ number }: BlockRef, failures: readonly Failure[]): Promise<boolean> {
    const { timedOut } = this.#profile.now()
    if (timedOut === undefined && !failures.some(({ isTimeout }) => isTimeout)) return false

    // Timeouts do not matter if the node has said that it lacks the state, in its claims or to the probe.
    const { claimed, withValues } = await this.oldest()
    if (number <= (timedOut?.includes('state') ? claimed : withValues)) return false

    if (timedOut !== undefined) this.#profile.doubt()
    return true
  }

  /** Returns the result of `read`, or `PRUNED` if it fails because the node has pruned the block's parent state. */
  async orGap<T>(block: BlockRef, read: () => Promise<T>): Promise<T | Failure> {
    try {
      return await read()
    } catch (error) {
      // Schedule a probe after a malformed response. Only an error that the node has returned can mean a gap.
      if (faultCode(error) === 'master/client-bad-response') this.#profile.doubt()
      if (faultCode(error) !== 'master/client-error') throw error
      return this.gapOrThrow(block, error as Fault)
    }
  }

  /**
   * Checks whether pruning explains why nothing can prove a block. Returns undefined if the node should still
   * have the parent's state, and otherwise works like `gapOrThrow`.
   *
   * The node counts as having the states for which it serves proofs. If it serves proofs only near its head,
   * the states whose values it serves count instead, because witnesses and change sources may work without
   * proofs.
   */
  async gapIfPruned(block: BlockRef, refusal: Fault): Promise<Failure | undefined> {
    const { head, withValues, withProofs } = await this.oldest()
    const oldest = head - withProofs >= PROOF_WINDOW_BLOCKS_MIN ? withProofs : withValues
    return block.number > oldest ? undefined : this.gapOrThrow(block, refusal)
  }

  /**
   * Returns `PRUNED` if the node's refusal of a block's parent state is final. It is final at once if
   * `eth_capabilities` excludes that state. A state that is only older than the node's proofs must have been
   * refused for `GAP_AFTER_MS` and be confirmed by a new probe, unless the block closely follows a known gap.
   * If the refusal is a timeout, the result has `isTimeout`.
   *
   * @throws `refusal` otherwise, and the errors of ExecutionClient.request
   */
  async gapOrThrow({ number, hash }: BlockRef, refusal: Fault): Promise<Failure> {
    const { claimed, withProofs } = await this.oldest()
    if (number <= claimed) return PRUNED

    const isTimeout = isTimeoutOnEitherSide(refusal)
    const failures = isTimeout ? this.#timeouts : this.#refusals
    const gap: Failure = isTimeout ? { kind: 'pruned', reason: refusal.message, isTimeout } : PRUNED
    if (failures.blocks.get(hash)?.isGap) return gap

    // Schedule a probe of the node, and record the refusal. It is transient if the node should have the state.
    this.#profile.doubt()
    if (failures.blocks.size >= REFUSED_BLOCKS_MAX) failures.blocks.clear()
    const refused = failures.blocks.get(hash) ?? { sinceMs: this.#clock.nowMs(), isGap: false }
    failures.blocks.set(hash, refused)
    if (number > withProofs) throw refusal

    const extendsGap = number > failures.lastGap && number <= failures.lastGap + GAP_REACH_BLOCKS
    if (!extendsGap) {
      if (this.#clock.nowMs() - refused.sinceMs < GAP_AFTER_MS) throw refusal

      // Restart the block's timer, so that the next probe is a whole timeout away if this one finds no gap.
      failures.blocks.delete(hash)

      // Confirm with a probe that the node serves newer blocks, and still lacks the state for this one.
      const { witness, notReadyReason } = await this.#profile.refresh()
      const provesBlocks = this.#profile.servesState() || this.#profile.servesChanges()
      const servesHead = provesBlocks && witness.kind !== 'unknown' && !notReadyReason
      if (!servesHead || number > (await this.oldest()).withProofs) throw refusal
    }

    failures.blocks.set(hash, { ...refused, isGap: true })
    failures.lastGap = Math.max(failures.lastGap, number)
    return gap
  }
}
