/**
 * Runs the calls of one block of `eth_simulateV1` on an EVM that keeps their changes between them, collecting
 * their results and tracking the remaining gas.
 */
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import type { Evm } from '#ethereum/revm/evm.ts'
import { type EvmEnvironment, type EvmLog, SPEC } from '#ethereum/revm/evm-values.ts'
import { type CallOutcome, toCallOutcome } from '#ethereum/evm/call/call.ts'
import { TRANSACTION_GAS_MAX } from '#ethereum/evm/call/estimate-gas.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { type Message, messageFrom, transactionFrom } from '#ethereum/evm/message.ts'
import { checkNonceLimit, type MissingOutcome, nonceOf, preCheck } from '#ethereum/evm/pre-check.ts'
import { watchTransfers } from '#ethereum/evm/trace/transfers.ts'
import { unsignedTransaction } from '#ethereum/evm/unsigned-transaction.ts'
import { failure, failureOf, type SimulationFailure } from './failure.ts'

export type ExecutedOutcome = Extract<CallOutcome, { kind: 'returned' | 'reverted' | 'halted' }>

export interface SimulatedCall {
  readonly outcome: ExecutedOutcome
  /** Includes ether transfers if `traceTransfers` is set. */
  readonly logs: readonly EvmLog[]
  /** True if the call's gas was lowered to what remained of the request's budget. */
  readonly isGasCapped: boolean
}

/** The remaining budget that all calls of a request share. */
export interface Budget {
  gas: bigint
  /** Charges for bytes of return data and logs. It may throw to abort the simulation. */
  readonly chargeOutput: (bytes: number) => void
}

/** The options of `eth_simulateV1`. */
export interface SimulationOptions {
  /** Check nonces and fees, as in a real block. */
  readonly validation: boolean
  /** Emit a log for each ether transfer. */
  readonly traceTransfers: boolean
}

const ZERO_ADDRESS = new Uint8Array(20)

export class BlockCalls {
  readonly results: SimulatedCall[] = []
  readonly receipts: Receipt[] = []
  readonly transactions: Transaction[] = []
  readonly senders: Uint8Array[] = []

  readonly #evm: Evm
  readonly #environment: EvmEnvironment
  readonly #simulation: SimulationOptions
  readonly #budget: Budget

  /**
   * Totals so far: the cumulative gas of the receipts, and the two block totals used from Amsterdam on
   * (EIP-8037).
   */
  readonly #gas = { used: 0n, regular: 0n, state: 0n }

  constructor(
    {
      environment,
      simulation,
    }: { readonly environment: EvmEnvironment; readonly simulation: SimulationOptions },
    { evm, budget }: { readonly evm: Evm; readonly budget: Budget },
  ) {
    this.#environment = environment
    this.#simulation = simulation
    this.#evm = evm
    this.#budget = budget
  }

  /** The value for the header's `gasUsed`. */
  get gasUsed(): bigint {
    const { used, regular, state } = this.#gas
    if (this.#environment.spec < SPEC.amsterdam) return used
    return regular > state ? regular : state
  }

  /** Runs the next call. Returns undefined if it executed, even if it reverted or halted. */
  run(input: CallInput): SimulationFailure | MissingOutcome | undefined {
    const nonce = nonceOf(input.from ?? ZERO_ADDRESS, this.#evm)
    if (typeof nonce !== 'bigint') return nonce

    // Choose the gas limit, which defaults to what is left of the block's.
    const left = this.#gasLeft()
    // The cap of EIP-7825 limits the gas only in Osaka. From Amsterdam on, it applies to execution gas instead.
    const isCapped = this.#simulation.validation && this.#environment.spec === SPEC.osaka
    const defaultGas = isCapped && left > TRANSACTION_GAS_MAX ? TRANSACTION_GAS_MAX : left
    const { gas: wanted = defaultGas } = input
    if (isCapped && wanted > TRANSACTION_GAS_MAX)
      return failure(
        'invalidParams',
        `transaction gas limit too high (cap: ${TRANSACTION_GAS_MAX}, tx: ${wanted})`,
      )
    if (wanted > left)
      return failure('blockGas', `block gas limit reached: remaining: ${left}, required: ${wanted}`)

    const gas = wanted < this.#budget.gas ? wanted : this.#budget.gas
    const message = messageFrom(this.#withBlobFee(input), this.#environment, gas)
    if ('kind' in message) return failureOf(message)
    Object.assign(message, { nonce: input.nonce ?? nonce })

    // Reject a sender whose nonce is at its maximum (EIP-2681). With validation, `preCheck` does that itself.
    const exhausted = this.#simulation.validation ? undefined : checkNonceLimit(message.from, nonce)
    if (exhausted !== undefined) return failure(exhausted.cause, exhausted.reason)
    const mode = this.#simulation.validation ? 'validated' : 'called'
    const rejection = preCheck(message, this.#environment, this.#evm, mode)
    if (rejection?.kind === 'rejected') return failureOf(rejection, gas)
    return rejection ?? this.#transact(input, message, gas < wanted)
  }

  /** Without validation, a blob fee cap that is omitted or zero defaults to the block's blob base fee. */
  #withBlobFee(input: CallInput): CallInput {
    const { blobVersionedHashes: blobs, maxFeePerBlobGas = 0n } = input
    if (blobs === undefined || maxFeePerBlobGas !== 0n || this.#simulation.validation) return input
    return { ...input, maxFeePerBlobGas: this.#environment.blob?.gasPrice ?? 0n }
  }

  /** Replaces the last receipt's status with the intermediate state root, as required before Byzantium. */
  commitTo(stateRoot: Uint8Array): void {
    const last = this.receipts.pop()
    if (last !== undefined) this.receipts.push({ ...last, outcome: { stateRoot } })
  }

  /** Executes a validated message, charges it to the budget and appends it to the block. */
  #transact(
    input: CallInput,
    message: Message,
    isGasCapped: boolean,
  ): SimulationFailure | MissingOutcome | undefined {
    // From Amsterdam on, no watcher is needed, because the EVM itself emits a log for each transfer
    // (EIP-7708).
    const isTraced = this.#simulation.traceTransfers && this.#environment.spec < SPEC.amsterdam
    const watcher = isTraced ? watchTransfers() : undefined
    const ran = this.#evm.transact(transactionFrom(message, this.#environment), watcher)
    const outcome = toCallOutcome(ran, message, this.#environment)
    if (outcome.kind === 'missing') return outcome
    if (outcome.kind === 'rejected') return failureOf(outcome, message.gas)

    const logs = watcher?.logs ?? (outcome.kind === 'returned' ? outcome.logs : [])
    const call = { outcome, logs, isGasCapped }
    this.#budget.chargeOutput(bytesOf(call))

    this.#spend(outcome)
    this.results.push(call)
    this.#include(input, message, outcome)
    return undefined
  }

  #spend({ gasUsed, settlement }: ExecutedOutcome): void {
    this.#budget.gas -= gasUsed
    this.#gas.used += gasUsed
    this.#gas.regular += settlement.regular
    this.#gas.state += settlement.state
  }

  /** Appends the call to the block as an unsigned transaction with its receipt. */
  #include(input: CallInput, { from, nonce, gas }: Message, outcome: ExecutedOutcome): void {
    const { chainId, legacyFees } = this.#environment
    const transaction = unsignedTransaction(input, { nonce, gas, chainId, legacyFees })
    this.transactions.push(transaction)
    this.senders.push(from)
    this.receipts.push({
      type: transaction.type,
      outcome: { status: outcome.kind === 'returned' ? 1 : 0 },
      cumulativeGasUsed: this.#gas.used,
      logs: outcome.kind === 'returned' ? outcome.logs : [],
    })
  }

  /**
   * Returns the gas available to the next call.
   *
   * From Amsterdam on, a block counts execution gas and state gas separately (EIP-8037), and the call must
   * fit what is left of both. A validated call, however, spends at most the EIP-7825 cap on execution. If
   * that much execution gas is left, only the state gas limits it.
   */
  #gasLeft(): bigint {
    const { gasLimit, spec } = this.#environment
    if (spec < SPEC.amsterdam) return gasLimit - this.#gas.used

    const execution = gasLimit - this.#gas.regular
    const state = gasLimit - this.#gas.state
    if (this.#simulation.validation && execution >= TRANSACTION_GAS_MAX) return state
    return execution < state ? execution : state
  }
}

/**
 * The bytes that a log counts for apart from its data. The budget counts bytes of data, each of which takes
 * two hex digits in JSON, so this is half the JSON length of a log's other fields.
 */
const LOG_BYTES = 300

function bytesOf({ outcome, logs }: SimulatedCall): number {
  const output = outcome.kind === 'halted' ? 0 : outcome.output.length
  return logs.reduce((sum, { data }) => sum + LOG_BYTES + data.length, output)
}
