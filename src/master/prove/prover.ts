/** The interface of a prover, which is one way of turning a block into a verified frame. `provers.ts` lists them. */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Source as FrameSource } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Fault } from '#base/lib/fault.ts'
import { timeoutField } from '#master/client/calls.ts'
import type {
  BlockRejection,
  ClaimedBlock,
  EncodedFrame,
  ExecutionInput,
  ExecutionResult,
  ExecutorClient,
  ProvenBlock,
} from '#master/execute/messages.ts'
import type { OpaqueBlock } from '#ethereum/rpc/client/fetch-opaque-block.ts'
import type { ChangeSourceName } from './changes/change-source.ts'

export type ProverName = FrameSource | ChangeSourceName

export interface Prover {
  /** The prover's name for operators, which is usually the source that its frames record. */
  readonly source: ProverName
  /** Whose state it executes a block on, or `changes` if it gets the block's state changes without executing it. */
  readonly basis: 'store' | 'node' | 'replica' | 'changes'
  /** Returns false while the prover is known not to work. */
  isOffered?(): boolean
  /**
   * True if an attempt costs the node nothing. Such a prover keeps its place in the order, however often it
   * fails.
   */
  readonly isFree?: true | undefined

  /**
   * Fetches the prover's input for a block. This may happen before the block's parent is proven.
   *
   * @param contents the block's proven contents, if they are known. They always are if the basis is
   * `changes`.
   * @returns undefined if the node does not have the block
   * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
   */
  fetch(hash: BlockHash, contents?: Contents): Promise<ProverInput | Failure | undefined>

  /**
   * Proves a child of the last block that `executor`, the master's thread for verifying blocks, has proven.
   * The block then becomes that thread's head. Throws like `fetch`.
   */
  prove(input: ProverInput, executor: ExecutorClient): Promise<Attempt>
}

/** A block's body and receipts, checked against the roots in its header, which needs no rule set. */
export interface Contents extends OpaqueBlock {
  readonly parent: Header
}

/** What `fetch` hands to `prove`. */
export interface ProverInput extends ExecutionInput {
  /** The block with its changes, if the basis is `changes`. */
  readonly proven?: ProvenBlock
  /**
   * The block with the changes that the node claims for it. It is set in place of `proven` if the trie of the
   * local store must still prove them.
   */
  readonly claimed?: {
    readonly block: ClaimedBlock
    /** Proves the claims on the node's trie instead. Throws like `fetch`. */
    proveAtNode(): Promise<ProvenBlock | Failure>
  }
}

export type Attempt = { readonly kind: 'proven'; readonly frame: EncodedFrame } | Failure

/** Why a prover has not proven a block. */
export interface Failure {
  /**
   * - `unavailable`: the prover cannot get its input.
   * - `pruned`: the state of the block's parent is gone for good, or with `isTimeout`, keeps arriving too late.
   * - `mismatch`: execution has not reproduced the block.
   */
  readonly kind: 'unavailable' | 'pruned' | 'mismatch'
  /** The explanation for operators. */
  readonly reason: string
  /**
   * The error that has made the prover unavailable. Without one, the prover merely does not apply to this
   * block.
   */
  readonly error?: Fault
  /** Set if the block must wait until `error` is over, whatever the other provers could do. */
  readonly isBlocking?: true
  /** Set if a request has timed out, so that the node may well have what the prover needs. */
  readonly isTimeout?: true
  /** The details of a mismatch. */
  readonly rejection?: BlockRejection
}

export const PRUNED: Failure = { kind: 'pruned', reason: 'the node has pruned the state' }

/** Creates the failure of a prover that cannot get its input. */
export function unavailable(cause: string | Fault): Failure {
  if (typeof cause === 'string') return { kind: 'unavailable', reason: cause }
  return { kind: 'unavailable', reason: cause.message, error: cause, ...timeoutField(cause) }
}

/** Creates the failure for a block that the executor has rejected. */
export function mismatch(rejection: BlockRejection): Failure {
  const { field, expected, computed } = rejection
  const reasons: Record<string, string> = {
    witness: `the node's witness lacks ${expected}`,
    format: `the block has ${expected}`,
    execution: `it failed with an error: ${computed}`,
  }
  const reason = reasons[field] ?? `${field} is ${expected} in the block, but computed ${computed}`
  return { kind: 'mismatch', reason, rejection }
}

/** Converts the executor's result into the outcome of an attempt. */
export function attemptOf(result: ExecutionResult): Attempt {
  return 'frame' in result ? { kind: 'proven', frame: result.frame } : mismatch(result.rejection)
}

/** Creates the fault for a block that the node no longer serves when it is requested again. */
export function droppedBlock(block: number | BlockHash): Fault {
  return new Fault('master/client-error', `the node has dropped block ${block}`)
}
