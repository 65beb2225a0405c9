/**
 * Runs what precedes a block's first transaction: the system calls of EIP-4788 and EIP-2935, and before them
 * the rule set's *opening steps*. Those are state changes of one chain's protocol, such as a contract that an
 * OP stack fork installs.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Evm } from '#ethereum/revm/evm.ts'
import type { EvmOutcome, MissingKey } from '#ethereum/revm/evm-values.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { ProtocolStep } from '#ethereum/chain/fork/rule-set.ts'
import { balanceOf } from '#ethereum/evm/pre-check.ts'

/** Why a block cannot be executed. If state is missing, `missing` lists the keys. */
export interface Failure {
  readonly reason: string
  readonly missing?: readonly MissingKey[]
}

const BEACON_ROOTS = fromHex('0x000f3df6d732807ef1319fb7b8bb8522d0beac02')
const BLOCK_HASHES = fromHex('0x0000f90827f1c53a10cb7a02335b175320002935')
/** The contracts whose storage a block changes before its first transaction. */
export const WRITTEN_BEFORE_TRANSACTIONS: readonly Hex[] = [toHex(BEACON_ROOTS), toHex(BLOCK_HASHES)]

/**
 * Runs the opening steps and system calls. As both EIPs require, calling an address without code has no
 * effect.
 */
export function callBeforeTransactions(evm: Evm, header: Header, rules: Rules): Failure | undefined {
  const failure = applyProtocolSteps(evm, rules.set.before?.(header) ?? [])
  if (failure !== undefined) return failure

  const calls: (readonly [what: string, address: Uint8Array, data: Uint8Array])[] = []
  if (header.parentBeaconBlockRoot !== undefined)
    calls.push(['beacon roots (EIP-4788)', BEACON_ROOTS, header.parentBeaconBlockRoot])
  if (isActive(rules, 'prague'))
    calls.push(['block hashes (EIP-2935)', BLOCK_HASHES, fromHex(header.parentHash)])

  for (const [what, address, data] of calls) {
    const outcome = evm.systemCall(address, data)
    // Both EIPs ignore the contract's result, so only a call that could not run is a failure.
    if (outcome.kind === 'missing' || outcome.kind === 'invalid')
      return failureOf(`the system call for ${what}`, outcome)
  }
  return undefined
}

/**
 * Applies a rule set's state changes outside transactions. A call that fails changes nothing, and the block
 * continues.
 */
export function applyProtocolSteps(evm: Evm, steps: readonly ProtocolStep[]): Failure | undefined {
  for (const step of steps) {
    const outcome = step.kind === 'calls' ? evm.systemCalls(step.calls) : evm.setCode(step.address, step.code)
    if (outcome !== 'done' && (outcome.kind === 'missing' || outcome.kind === 'invalid'))
      return failureOf(`the chain-specific ${step.kind} step`, outcome)

    if (step.kind === 'code' && step.balance > 0n && balanceOf(step.address, evm) === 0n)
      evm.credit([{ address: step.address, wei: step.balance }])
  }
  return undefined
}

/** Converts an unsuccessful outcome to a failure. `what` names the call or transaction in the message. */
export function failureOf(what: string, outcome: EvmOutcome): Failure {
  switch (outcome.kind) {
    case 'missing':
      return { reason: `${what} reads state that is not available locally`, missing: outcome.keys }
    case 'invalid':
    case 'halt':
      return { reason: `${what} failed: ${outcome.reason}` }
    default:
      return { reason: `${what} failed: ${outcome.kind}` }
  }
}
