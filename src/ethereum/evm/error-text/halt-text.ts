/** Translates revm's halt reasons into geth's error messages (core/vm/errors.go). */
import type { Halted } from '#ethereum/revm/evm-values.ts'
import { precompileText } from './precompile-text.ts'
import { sizeText } from './size-text.ts'

const STACK_ITEMS_MAX = 1_024
const RETURN = 0xf3
const DUPN = 0xe6
const SWAPN = 0xe7
const EXCHANGE = 0xe8
/** The opcodes whose cost geth computes in several steps: the four calls and SELFDESTRUCT. */
const CHARGED_IN_STEPS = [0xf1, 0xf2, 0xf4, 0xfa, 0xff]

const WRITE_PROTECTION = 'write protection'
const CODE_STORE_OUT_OF_GAS = 'contract creation code storage out of gas'
/** The error of an OP stack deposit that is included in its block although it could not start. */
export const FAILED_DEPOSIT = 'failed deposit transaction'

/** geth's messages, by revm's halt reason. */
const TEXTS: Record<string, string> = {
  InvalidFEOpcode: 'invalid opcode: INVALID',
  InvalidJump: 'invalid jump destination',
  OutOfOffset: 'return data out of bounds',
  CreateCollision: 'contract address collision',
  NonceOverflow: 'nonce uint64 overflow',
  CreateContractSizeLimit: 'max code size exceeded',
  CreateContractStartingWithEF: 'invalid code: must not begin with 0xef',
  CreateInitCodeSizeLimit: 'out of gas: max initcode size exceeded',
  StateChangeDuringStaticCall: WRITE_PROTECTION,
  CallNotAllowedInsideStatic: WRITE_PROTECTION,
  OutOfFunds: 'insufficient balance for transfer',
  OverflowPayment: 'insufficient balance for transfer',
  FailedDeposit: FAILED_DEPOSIT,
  CallTooDeep: 'max call depth exceeded',
  'OutOfGas(ReentrancySentry)': 'out of gas: not enough gas for reentrancy sentry',
}

/**
 * SSTORE, CREATE, CALL, CREATE2 and SELFDESTRUCT. For these instructions geth checks write protection while
 * computing gas, and reports a violation as out of gas.
 */
const PROTECTED_BY_GAS: readonly number[] = [0x55, 0xf0, 0xf1, 0xf5, 0xff]

/**
 * Returns geth's error message for a call frame that has halted.
 *
 * @param creates whether the frame is a contract creation
 * @param spec the fork, as a revm `SpecId`
 */
export function haltText(
  halted: Pick<Halted, 'reason' | 'opcode' | 'immediate' | 'stackItems' | 'operands'>,
  creates: boolean,
  spec: number,
): string {
  const { reason, opcode, operands } = halted
  const known = sizeText(halted, spec) ?? TEXTS[reason]
  if (known === WRITE_PROTECTION && PROTECTED_BY_GAS.includes(opcode)) return `out of gas: ${known}`
  if (known !== undefined) return known

  // geth writes `out of gas` twice if the gas runs out while it is still computing the instruction's cost.
  // Drover's EVM signals that case by reporting the operands.
  if (reason.startsWith('OutOfGas') && CHARGED_IN_STEPS.includes(opcode) && operands.length > 0)
    return 'out of gas: out of gas'

  // For DUPN, SWAPN and EXCHANGE, `OpcodeNotFound` means that the immediate operand is invalid. Before
  // Amsterdam, these opcodes halt with a different reason.
  if (reason === 'OpcodeNotFound' && hasImmediate(opcode)) return stackText(halted)

  switch (reason) {
    case 'StackUnderflow':
    case 'StackOverflow':
      return stackText(halted)
    case 'OpcodeNotFound':
    case 'NotActivated':
      return `invalid opcode: ${LATER_OPCODES[opcode] ?? `opcode 0x${opcode.toString(16)} not defined`}`
    case 'OutOfGas(Basic)':
      // The init code finished, but the remaining gas did not cover storing the returned code.
      return creates && opcode === RETURN ? CODE_STORE_OUT_OF_GAS : 'out of gas'
    default:
      return reason.startsWith('OutOfGas') ? 'out of gas' : ofPrecompile(reason)
  }
}

/**
 * Like {@link haltText}, for a traced frame. A trace reports the stack height before the instruction, so a
 * stack underflow can take precedence over errors of gas and write protection, as it does in geth.
 */
export const tracedHaltText: typeof haltText = (halted, creates, spec) => {
  const { reason, opcode, stackItems } = halted
  const isUndefined = reason === 'OpcodeNotFound' || reason === 'NotActivated'
  return !isUndefined && stackItems < operandsOf(opcode) ? stackText(halted) : haltText(halted, creates, spec)
}

/** Returns true if geth counts the error with this message as a lack of gas. */
export function isOutOfGas(message: string): boolean {
  return message.startsWith('out of gas') || message === CODE_STORE_OUT_OF_GAS
}

/**
 * Returns geth's message for a stack error or an invalid immediate operand. It repeats geth's checks in their
 * order, because revm reports a DUP or SWAP with too few stack items as an overflow.
 */
function stackText(halted: Pick<Halted, 'reason' | 'opcode' | 'immediate' | 'stackItems'>): string {
  const { reason, opcode, immediate, stackItems } = halted
  const underflow = (needed: number): string => `stack underflow (${stackItems} <=> ${needed})`

  // Every instruction that can overflow the stack pushes one item more than it pops.
  if (stackItems >= STACK_ITEMS_MAX && opcode !== SWAPN && opcode !== EXCHANGE)
    return `stack limit reached ${stackItems} (${STACK_ITEMS_MAX - 1})`

  if (!hasImmediate(opcode) || stackItems < operandsOf(opcode)) return underflow(operandsOf(opcode))
  if (reason !== 'OpcodeNotFound') return underflow(depthOf(opcode, immediate))
  return `invalid opcode: ${LATER_OPCODES[opcode]} (operand: 0x${immediate.toString(16)})`
}

function hasImmediate(opcode: number): boolean {
  return opcode >= DUPN && opcode <= EXCHANGE
}

/**
 * Returns how many stack items a `DUPN`, `SWAPN` or `EXCHANGE` reaches (EIP-8024, `decode_single` and
 * `decode_pair`).
 */
function depthOf(opcode: number, immediate: number): number {
  if (opcode !== EXCHANGE) return ((immediate + 145) % 256) + (opcode === SWAPN ? 1 : 0)
  const row = (immediate ^ 143) >> 4
  const column = (immediate ^ 143) & 15
  return row < column ? column + 2 : 30 - row
}

/** Returns the precompile's own error message, if the outermost call is to a precompile. */
function ofPrecompile(reason: string): string {
  const message = /^PrecompileErrorWithContext\("(.*)"\)$/.exec(reason)?.[1]
  return message === undefined ? reason : precompileText(message)
}

/** Returns the number of stack items that an instruction needs. */
function operandsOf(opcode: number): number {
  if (opcode >= 0x80 && opcode <= 0x8f) return opcode - 0x7f // DUP1 to DUP16
  if (opcode >= 0x90 && opcode <= 0x9f) return opcode - 0x8e // SWAP1 to SWAP16
  if (opcode >= 0xa0 && opcode <= 0xa4) return opcode - 0x9e // LOG0 to LOG4
  return OPERANDS[opcode] ?? 0
}

const OPERANDS: Record<number, number> = {
  0x01: 2, 0x02: 2, 0x03: 2, 0x04: 2, 0x05: 2, 0x06: 2, 0x07: 2, 0x08: 3, 0x09: 3, 0x0a: 2, 0x0b: 2,
  0x10: 2, 0x11: 2, 0x12: 2, 0x13: 2, 0x14: 2, 0x15: 1, 0x16: 2, 0x17: 2, 0x18: 2, 0x19: 1, 0x1a: 2, 0x1b: 2, 0x1c: 2, 0x1d: 2, 0x1e: 1,
  0x20: 2, 0x31: 1, 0x35: 1, 0x37: 3, 0x39: 3, 0x3b: 1, 0x3c: 4, 0x3e: 3, 0x3f: 1, 0x40: 1, 0x49: 1,
  0x50: 1, 0x51: 1, 0x52: 2, 0x53: 2, 0x54: 1, 0x55: 2, 0x56: 1, 0x57: 2, 0x5c: 1, 0x5d: 2, 0x5e: 3,
  0xe6: 1, 0xe7: 2, 0xe8: 2, 0xf0: 3, 0xf1: 7, 0xf2: 7, 0xf3: 2, 0xf4: 6, 0xf5: 4, 0xfa: 6, 0xfd: 2, 0xff: 1,
} // biome-ignore format: one table

/** geth's names for opcodes that may be inactive in the current fork (core/vm/opcodes.go). */
const LATER_OPCODES: Record<number, string> = {
  0x1b: 'SHL', 0x1c: 'SHR', 0x1d: 'SAR', 0x1e: 'CLZ', 0x3d: 'RETURNDATASIZE', 0x3e: 'RETURNDATACOPY', 0x3f: 'EXTCODEHASH',
  0x46: 'CHAINID', 0x47: 'SELFBALANCE', 0x48: 'BASEFEE', 0x49: 'BLOBHASH', 0x4a: 'BLOBBASEFEE', 0x4b: 'SLOTNUM',
  0x5c: 'TLOAD', 0x5d: 'TSTORE', 0x5e: 'MCOPY', 0x5f: 'PUSH0', 0xa7: 'SETSELFDELEGATE',
  0xd0: 'DATALOAD', 0xd1: 'DATALOADN', 0xd2: 'DATASIZE', 0xd3: 'DATACOPY',
  0xe0: 'RJUMP', 0xe1: 'RJUMPI', 0xe2: 'RJUMPV', 0xe3: 'CALLF', 0xe4: 'RETF', 0xe5: 'JUMPF', 0xe6: 'DUPN', 0xe7: 'SWAPN', 0xe8: 'EXCHANGE',
  0xec: 'EOFCREATE', 0xee: 'RETURNCONTRACT', 0xf4: 'DELEGATECALL', 0xf5: 'CREATE2', 0xf7: 'RETURNDATALOAD', 0xf8: 'EXTCALL',
  0xf9: 'EXTDELEGATECALL', 0xfa: 'STATICCALL', 0xfb: 'EXTSTATICCALL', 0xfd: 'REVERT',
} // biome-ignore format: one table
