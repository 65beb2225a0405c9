/**
 * The node's profile: what a node was found to serve (probe.ts). A master decides by the profile alone, never
 * by the software's name or by what another node would do.
 *
 * A *window* is the number of blocks below its head for which a node keeps some data. *Proofs* are those of
 * `eth_getProof`, and a *store* is the master's local store.
 */
import type { WitnessMethod } from '#master/client/fetch-witness.ts'
import type { Resource } from '#cluster/link/codec/master-status.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

export interface ClientProfile extends Readonly<Record<Resource, Retention | Refusal>> {
  /**
   * `web3_clientVersion`, if the node serves it. It is only displayed, and selects the advice that operators
   * get.
   */
  readonly version: string | undefined
  /** The number of the node's head when it was probed. */
  readonly head: number
  /** True for a node for local development, such as anvil, which can change its state without a block. */
  readonly isDev: boolean
  /** Set if the node is expected to serve more later, for example because it is syncing. */
  readonly notReadyReason: string | undefined
  readonly heads: 'subscription' | 'polling'
  readonly witness: WitnessSupport
  /** Absent if the node has no trace_*. */
  readonly traceFormat?: TraceFormat
  /** How `debug_getRawBlock` accepts a block. */
  readonly rawBlocks: Selector
  /** How `debug_getRawReceipts` accepts a block. */
  readonly rawReceipts: Selector
  /**
   * The blocks whose receipts and logs are complete. A node may leave out older ones without an error. The
   * ranges that it reports for `receipts` and `logs` can be narrower, because they also depend on its
   * indexes.
   */
  readonly storedReceipts: Retention | Refusal
  /** The ranges that may be longer than measured, because a call timed out. Absent if there is none. */
  readonly timedOut?: readonly ('state' | 'stateproofs')[]
}

/** The blocks for which a node has some data. */
export interface Retention {
  readonly kind: 'offered'
  /** The oldest such block at the time of the probe. */
  readonly oldest: number
  /** How many blocks below its head the node keeps. Undefined if it is not known to delete any. */
  readonly window?: number | undefined
  /** Set if the probe could not tell whether the node has older blocks too. */
  readonly isLowerBound?: true
}

export interface Refusal {
  readonly kind: 'refused'
  /** The node's error message, or what was wrong with its result. */
  readonly reason: string
}

/** `unknown` means that the probe was inconclusive, as it is at block 0, which has no witness. */
export type WitnessSupport =
  /** With `hasKeys`, a witness also lists the accounts and slots that its block has used. */
  | { readonly kind: 'offered'; readonly method: WitnessMethod; readonly hasKeys?: true }
  | { readonly kind: 'unknown'; readonly method: WitnessMethod; readonly reason: string }
  | Refusal

export type Selector = 'hash' | 'number' | 'none'

/**
 * The smallest window of blocks and state with which a master starts, and of proofs if it has no witnesses. A smaller one
 * does not cover an ordinary reorg or a restart of the master.
 */
export const PROOF_WINDOW_BLOCKS_MIN = 16

/** Returns the oldest block that the node has when its head is at `head`, or Infinity if it has none. */
export function oldestAt(retention: Retention | Refusal, head: number): number {
  if (retention.kind === 'refused') return Number.POSITIVE_INFINITY
  return Math.max(retention.oldest, head - (retention.window ?? head))
}

/**
 * Returns how a master without a store gets the state that a block reads, or undefined if the node offers no
 * way. Proofs are of use only if they reach the block's parent.
 */
export function stateSourceOf(profile: ClientProfile): 'unproven' | 'witness' | 'proofs' | undefined {
  if (profile.isDev) return 'unproven'
  if (profile.witness.kind !== 'refused') return 'witness'
  const head = Math.max(1, profile.head)
  return oldestAt(profile.stateproofs, head) < head ? 'proofs' : undefined
}

/**
 * Returns whether a master without a store can start beside this node. The node must keep recent blocks and
 * state, and serve witnesses or proofs.
 *
 * With proofs alone, their window must be `PROOF_WINDOW_BLOCKS_MIN`. A shorter one is accepted if the node
 * has no older state either, because a node that has just restarted may lack both.
 */
export function canStart(profile: ClientProfile): boolean {
  if (lacksRecentBlocks(profile) || lacksRecentState(profile)) return false

  const source = stateSourceOf(profile)
  if (source !== 'proofs') return source !== undefined

  // Look ahead by the minimum window: the node must then still have proofs for its present head, or for all
  // of its state.
  const later = profile.head + PROOF_WINDOW_BLOCKS_MIN
  const oldestProof = oldestAt(profile.stateproofs, later)
  return oldestProof <= profile.head || oldestProof <= oldestAt(profile.state, later)
}

/** Returns whether the node has all that a master needs, except for the state to execute blocks on. */
export function lacksOnlyExecutionState(profile: ClientProfile): boolean {
  if (profile.notReadyReason !== undefined || stateSourceOf(profile) !== undefined) return false
  return !lacksRecentBlocks(profile) && !lacksRecentState(profile)
}

/** Returns whether the node serves too few blocks below its head for a master to follow a reorg. */
export function lacksRecentBlocks({ blocks, head }: ClientProfile): boolean {
  if (blocks.kind === 'refused') return true

  const isShort = (blocks.window ?? Number.POSITIVE_INFINITY) < PROOF_WINDOW_BLOCKS_MIN
  // Ignore an oldest block above the head, which a node may report before it has started to sync.
  const beginsNearHead = blocks.oldest <= head && blocks.oldest > Math.max(1, head - PROOF_WINDOW_BLOCKS_MIN)
  return isShort || beginsNearHead
}

/** Returns whether the node deletes state so soon that a reorg would go below it. */
export function lacksRecentState({ state, notReadyReason }: ClientProfile): boolean {
  if (notReadyReason !== undefined) return false
  return state.kind === 'refused' || (state.window ?? Number.POSITIVE_INFINITY) < PROOF_WINDOW_BLOCKS_MIN
}
