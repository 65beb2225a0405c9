/**
 * Executes calls on the state of a block, as geth's `eth_call` does. There is no signature, and gas is
 * capped. Without a gas price, both the price and the base fee that the code sees are zero. The balance is
 * checked, but the nonce is not.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { Pace } from '#base/lib/pace.ts'
import { complete, type Steps } from '#base/lib/steps.ts'
import { callEvm, type Evm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment, EvmOutcome, GasSettlement } from '#ethereum/revm/evm-values.ts'
import type { Usage } from '#ethereum/revm/usage.ts'
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { haltText } from '#ethereum/evm/error-text/halt-text.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import {
  type Message,
  messageFrom,
  rejectCall,
  type CallRejection,
  transactionFrom,
} from '#ethereum/evm/message.ts'
import { type MissingOutcome, preCheck } from '#ethereum/evm/pre-check.ts'

export type { CallInput } from '#ethereum/chain/call-input.ts'

export interface CallContext {
  readonly view: StateView
  readonly header: Header
  readonly rules: Rules
  /** Replaces the environment derived from the header, for block overrides. */
  readonly environment?: EvmEnvironment
  /** Whether estimates respect the transaction gas cap of EIP-7825. Defaults to what the rules require. */
  readonly isTransactionCapped?: boolean
  /** The gas cap of a call. A higher limit is silently lowered, as in geth. */
  readonly gasMax: bigint
  /** Called periodically while code runs. It may throw to abort the call. */
  readonly pace: Pace
  /**
   * Reports whether the call's time slice is used up. If present, `callInSteps` yields whenever it returns
   * true.
   */
  readonly isSliceOver?: (() => boolean) | undefined
  readonly watcher?: RunWatcher
}

interface Gas {
  readonly gasUsed: bigint
  /** The gas that the run needed, before refunds. */
  readonly gasSpent: bigint
  readonly settlement: GasSettlement
  /** What the run depended on. Only a portable call records this. */
  readonly usage?: Usage | undefined
}

export type CallOutcome =
  | (Gas & { readonly kind: 'returned'; readonly output: Uint8Array; readonly logs: readonly Log[] })
  | (Gas & { readonly kind: 'reverted'; readonly output: Uint8Array })
  /** Execution halted with an error. `reason` is geth's message. */
  | (Gas & { readonly kind: 'halted'; readonly reason: string })
  /** The call could not start. `reason` is geth's message, without `err: ` and ` (supplied gas N)`. */
  | CallRejection
  /** The call reads state that is not available locally. */
  | MissingOutcome

export interface CallRunner {
  /**
   * Executes a call and discards its state changes.
   *
   * @throws Fault wasm/trap, and anything that `view` or `pace` throws
   */
  call(input: CallInput, context: CallContext): CallOutcome
  /** Like `call`, but resumable. The runner can serve other calls while this one is suspended. */
  callInSteps(input: CallInput, context: CallContext): Steps<CallOutcome>
}

/** Creates a call runner, by default on this thread's shared call EVM. It must not be used from another thread. */
export function createCallRunner(evm = callEvm()): CallRunner {
  function* callInSteps(input: CallInput, context: CallContext): Steps<CallOutcome> {
    const { gasMax } = context
    const block = callEnvironment(context)
    const gas = input.gas === undefined || input.gas > gasMax ? gasMax : input.gas
    const message = messageFrom(input, block, gas)
    if ('kind' in message) return message

    // Make geth's checks before execution. A tracer's `isFree` exempts the sender from fees, so it needs no
    // funds.
    const seen = environmentSeenBy(message, block)
    const rejection = preCheck(
      message,
      seen,
      context.view,
      context.watcher?.isFree === true ? 'free' : 'called',
    )
    if (rejection?.kind === 'missing') return rejection
    if (rejection !== undefined) return { ...rejection, suppliedGas: gas }

    return yield* runMessage(evm, message, seen, context)
  }

  return { callInSteps, call: (input, context) => complete(callInSteps(input, context)) }
}

/** Executes a message in exactly this environment, without geth's checks. */
export function* runMessage(
  evm: Evm,
  message: Message,
  environment: EvmEnvironment,
  context: Pick<CallContext, 'view' | 'pace' | 'watcher' | 'isSliceOver'>,
): Steps<CallOutcome> {
  const { view, watcher, isSliceOver } = context
  evm.bind(view, environment, context.pace)
  const transaction = transactionFrom(message, environment)

  // Never suspend a traced call, because the tracer would record the suspension as a step.
  const isTraced = (watcher?.steps ?? watcher?.operations ?? watcher?.frames) !== undefined
  const isResumable = isSliceOver !== undefined && !isTraced
  const outcome = isResumable
    ? yield* evm.callInSteps(transaction, isSliceOver, watcher)
    : evm.call(transaction, watcher)
  return toCallOutcome(outcome, message, environment)
}

/** Converts an EVM outcome to a call outcome with geth's error messages. */
export function toCallOutcome(
  outcome: EvmOutcome,
  message: Pick<Message, 'to' | 'gas'>,
  { spec }: EvmEnvironment,
): CallOutcome {
  switch (outcome.kind) {
    case 'success': {
      const { output, gasUsed, gasSpent, settlement, logs, usage } = outcome
      return { kind: 'returned', output, gasUsed, gasSpent, settlement, logs, usage }
    }
    case 'revert': {
      const { output, gasUsed, gasSpent, settlement, usage } = outcome
      return { kind: 'reverted', output, gasUsed, gasSpent, settlement, usage }
    }
    case 'halt': {
      const reason = haltText(outcome, message.to === undefined, spec)
      const { gasUsed, gasSpent, settlement } = outcome
      return { kind: 'halted', reason, gasUsed, gasSpent, settlement }
    }
    case 'invalid':
      // preCheck covers all of geth's checks. So either revm is stricter than geth here, or this is a
      // portable call that has used something which the node has not confirmed.
      return { ...rejectCall(outcome.reason), suppliedGas: message.gas }
    case 'missing':
      return outcome
  }
}

// The environments of calls are built once for each block, because the EVM skips reloading one that it has.
const environments = new WeakMap<Header, { readonly rules: Rules; readonly environment: EvmEnvironment }>()
/** The copies of an environment with a zero base fee (index 1), a zero blob base fee (2), or both (3). */
const freeVariants = new WeakMap<EvmEnvironment, (EvmEnvironment | undefined)[]>()

/** Returns the environment of the calls in a context. */
export function callEnvironment({ header, rules, environment }: CallContext): EvmEnvironment {
  if (environment !== undefined) return environment

  const known = environments.get(header)
  if (known?.rules === rules) return known.environment

  const built = environmentOf(header, rules, 'call')
  environments.set(header, { rules, environment: built })
  return built
}

/**
 * As in geth, lowers the base fee to 0 for a message without a gas price, so that BASEFEE returns 0. The same
 * applies to the blob base fee.
 */
function environmentSeenBy({ gasPrice, blobFeeCap }: Message, block: EvmEnvironment): EvmEnvironment {
  const noFee = gasPrice === 0n
  const noBlobFee = blobFeeCap === 0n && block.blob !== undefined
  if (!noFee && !noBlobFee) return block

  let variants = freeVariants.get(block)
  if (variants === undefined) freeVariants.set(block, (variants = []))
  return (variants[(noFee ? 1 : 0) + (noBlobFee ? 2 : 0)] ??= {
    ...block,
    ...(noFee && { baseFee: 0n }),
    ...(noBlobFee && block.blob && { blob: { ...block.blob, gasPrice: 0n } }),
  })
}
