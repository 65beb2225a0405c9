/** The errors of `eth_callMany`, with the messages and codes of reth 2.5.1. geth has no such method. */
import { type Dialect, inDialect } from '#ethereum/chain/dialect.ts'
import type { Halted } from '#ethereum/revm/evm-values.ts'
import { memoryEnd } from './size-text.ts'

/** Why a call cannot start. */
export interface RethError {
  readonly kind: 'rejected'
  readonly code: number
  readonly message: string
}

const withCode =
  (code: number) =>
  (message: string): RethError => ({ kind: 'rejected', code, message })
const invalidParams = withCode(-32602)
const invalidInput = withCode(-32000)
const rejected = withCode(-32003)

export const rethErrors = {
  bothFees: invalidParams('both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified'),
  bothInputs: invalidParams(
    'both "data" and "input" are set and not equal. Please use "input" to pass transaction call data',
  ),
  bothStates: (address: string) =>
    invalidParams(`account ${address.toLowerCase()} has both 'state' and 'stateDiff'`),
  gasCapExceeded: invalidInput,
  chainId: invalidInput('invalid chain ID'),
  delegationLength: invalidParams('Invalid bytecode: Eip7702 is not 23 bytes long'),
  delegationVersion: invalidParams('Invalid bytecode: Unsupported Eip7702 version.'),
  feeCapTooLow: invalidInput('max fee per gas less than block base fee'),
  gasTooLow: invalidInput('intrinsic gas too low'),
  noBlobHashes: rejected('blob transaction missing blob hashes'),
  noFunds: (have: bigint | string, want: bigint | string) =>
    rejected(`insufficient funds for gas * price + value: have ${have} want ${want}`),
  tipAboveFeeCap: rejected('max priority fee per gas higher than max fee per gas'),
} as const

/** Patterns of revm's messages for an invalid transaction, each with the error that reth returns for it. */
const REJECTIONS: readonly (readonly [RegExp, (...found: string[]) => RethError])[] = [
  [/^(call gas cost|gas floor)/, () => rethErrors.gasTooLow],
  [/^transaction gas limit/, () => invalidInput('intrinsic gas too high')],
  [/^priority fee is greater/, () => rethErrors.tipAboveFeeCap],
  [/^lack of funds \((\d+)\) for max fee \((\d+)\)/, rethErrors.noFunds],
  [/^overflow payment/, () => rejected('gas uint64 overflow')],
  [/^nonce overflow/, () => rejected('nonce has max value')],
  [/^create initcode size/, () => rejected('max initcode size exceeded')],
  [/^blob gas price/, () => rejected('max fee per blob gas less than block blob gas fee')],
  [/^blob version not/, () => rejected('blob hash version mismatch')],
  [
    /^too many blobs, have (\d+)/,
    (have) => rejected(`blob transaction exceeds max blobs per block; got ${have}`),
  ],
  [/^empty authorization/, () => rejected('EIP-7702 authorization list has invalid fields')],
  [/^Eip\d+ is not supported/, () => rejected('transaction type not supported')],
]

/** Translates revm's message for an invalid transaction. */
export function rethRejection(reason: string): RethError {
  for (const [pattern, errorOf] of REJECTIONS) {
    const found = pattern.exec(reason)
    if (found !== null) return errorOf(...found.slice(1))
  }
  return rejected(reason)
}

/**
 * reth's memory limit, which is higher than Drover's. A call that needs an amount between the two is reported
 * as out of gas.
 */
const RETH_MEMORY_BYTES_MAX = 2n ** 32n - 1n

/** reth's description of each kind of out-of-gas halt. */
const OUT_OF_GAS: Readonly<Record<string, string>> = {
  'OutOfGas(Basic)': 'gas required exceeds',
  'OutOfGas(ReentrancySentry)': 'gas required exceeds',
  'OutOfGas(Memory)': 'gas exhausted during memory expansion',
  'OutOfGas(MemoryLimit)': 'gas exhausted during memory expansion',
  'OutOfGas(Precompile)': 'gas exhausted during precompiled contract execution',
  'OutOfGas(InvalidOperand)': 'invalid operand to an opcode',
}

const STACK_ITEMS_MAX = 1_024

/** Detects a DUP or SWAP with too few stack items, which revm reports as an overflow. */
export function isHiddenUnderflow({ reason, stackItems }: Pick<Halted, 'reason' | 'stackItems'>): boolean {
  return reason === 'StackOverflow' && stackItems < STACK_ITEMS_MAX
}

/** Returns reth's message for a call that has halted. */
export function rethHaltText(
  { reason, gasUsed, opcode, operands, stackItems }: Halted,
  dialect?: Dialect,
): string {
  const isEvm2 = inDialect(dialect, 'evm2Halts')
  if (isEvm2 && isHiddenUnderflow({ reason, stackItems })) return 'EVM error: StackUnderflow'
  if (!isEvm2 && reason === 'OutOfGas(MemoryLimit)' && memoryEnd(opcode, operands) > RETH_MEMORY_BYTES_MAX)
    return 'out of memory: memory limit exceeded during memory expansion'
  if (reason.startsWith('PrecompileError')) return 'EVM error: PrecompileError'

  const cause = OUT_OF_GAS[reason]
  return cause === undefined ? `EVM error: ${reason}` : `out of gas: ${cause}: ${gasUsed}`
}
