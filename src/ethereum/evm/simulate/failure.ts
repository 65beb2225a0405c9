/**
 * Errors that fail an entire `eth_simulateV1` request, with geth's messages and the causes that it
 * distinguishes.
 */
import type { CallRejection, RejectionCause } from '#ethereum/evm/message.ts'

export type FailureCause =
  | RejectionCause
  | 'blockNumber'
  | 'blockTime'
  | 'blockGas'
  | 'blockDifficulty'
  | 'clientLimit'
  /** A call, override or system contract that would be invalid in any block. */
  | 'impossible'

export interface SimulationFailure {
  readonly kind: 'failed'
  readonly cause: FailureCause
  readonly reason: string
}

export function failure(cause: FailureCause, reason: string): SimulationFailure {
  return { kind: 'failed', cause, reason }
}

/**
 * Converts a call's rejection to a simulation failure. geth appends the supplied gas only if the call reached
 * the EVM.
 */
export function failureOf({ cause, reason }: CallRejection, suppliedGas?: bigint): SimulationFailure {
  if (suppliedGas === undefined) return failure(cause === 'invalidParams' ? cause : 'impossible', reason)
  return failure(cause, `err: ${reason} (supplied gas ${suppliedGas})`)
}
