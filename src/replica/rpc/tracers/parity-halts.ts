/** The `error` of a frame in reth's format of traces, in the words of reth 2.5 or of a dialect with `parityErrors`. */
import { inDialect } from '#ethereum/chain/dialect.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { isHiddenUnderflow } from '#ethereum/evm/error-text/reth-text.ts'
import { type ExitedFrame, FRAME_OPCODE } from '#ethereum/revm/run-watcher.ts'
import type { TracedTransaction } from './tracer.ts'

export const REVERTED = 'Reverted'

/** reth's messages by revm's halt reason. Any other reason is reported by its name. */
const ERRORS: Readonly<Record<string, string>> = {
  OutOfGas: 'Out of gas',
  OutOfFunds: 'Insufficient balance for transfer',
  OpcodeNotFound: 'Bad instruction',
  InvalidFEOpcode: 'Bad instruction',
  StackOverflow: 'Out of stack',
  InvalidJump: 'Bad jump destination',
  PrecompileErrorWithContext: 'Built-in failed',
}

const PARITY_ERRORS: Readonly<Record<string, string>> = {
  ...ERRORS,
  NotActivated: 'Bad instruction',
  StackUnderflow: 'Stack underflow',
  StateChangeDuringStaticCall: 'Mutable Call In Static Context',
  CallNotAllowedInsideStatic: 'Mutable Call In Static Context',
  OutOfOffset: 'Out of bounds',
  CreateContractSizeLimit: 'Out of gas',
  CreateInitCodeSizeLimit: 'Out of gas',
  CreateContractStartingWithEF: 'Invalid code',
  CreateCollision: 'Contract address collision',
  NonceOverflow: 'Nonce overflow',
  CallTooDeep: 'Max call depth exceeded',
}

/** The operands of SSTORE, TSTORE, CALL and SELFDESTRUCT, which evm2 takes before it rejects a write in a static call. */
const OPERANDS_OF_WRITES: Readonly<Record<number, number>> = { 0x55: 2, 0x5d: 2, 0xf1: 7, 0xff: 1 }
const CREATE2_OPERANDS = 4
/** The fork of each opcode that has static gas, and that Frontier lacks. */
const INTRODUCED_IN: Readonly<Record<number, number>> = {
  0xf4: SPEC.homestead, 0x3d: SPEC.byzantium, 0x3e: SPEC.byzantium, 0xfa: SPEC.byzantium,
  0x1b: SPEC.petersburg, 0x1c: SPEC.petersburg, 0x1d: SPEC.petersburg, 0x3f: SPEC.petersburg,
  0x46: SPEC.istanbul, 0x47: SPEC.istanbul, 0x48: SPEC.london, 0x5f: SPEC.shanghai,
  0x49: SPEC.cancun, 0x4a: SPEC.cancun, 0x5c: SPEC.cancun, 0x5d: SPEC.cancun, 0x5e: SPEC.cancun, 0x1e: SPEC.osaka,
  0x4b: SPEC.amsterdam, 0xe6: SPEC.amsterdam, 0xe7: SPEC.amsterdam, 0xe8: SPEC.amsterdam,
} // biome-ignore format: one table

type Halt = Pick<ExitedFrame, 'reason' | 'opcode' | 'stackItems'>

/** Returns a frame's `error`, or undefined if it succeeded. */
export function rethErrorOf(exited: ExitedFrame, { spec, dialect }: TracedTransaction): string | undefined {
  if (exited.kind === 'success') return undefined
  if (exited.kind === 'revert') return REVERTED

  const hasParityErrors = inDialect(dialect, 'parityErrors')
  // revm ends a creation whose creator has the highest nonce without an error.
  if (exited.reason === 'NonceOverflow' && !hasParityErrors) return undefined

  const [name = ''] = (hasParityErrors ? evm2ReasonOf(exited, spec) : exited.reason).split('(')
  return (hasParityErrors ? PARITY_ERRORS : ERRORS)[name] ?? name
}

/** Returns the reason with which evm2, the EVM of reth 2.12, halts a frame. It makes some checks earlier than revm. */
export function evm2ReasonOf(halted: Halt, spec: number): string {
  // revm charges the static gas even for an opcode of a later fork.
  const isInactive = halted.reason === 'OutOfGas(Basic)' && spec < (INTRODUCED_IN[halted.opcode] ?? 0)
  if (isInactive) return 'NotActivated'
  return isUnderflow(halted) ? 'StackUnderflow' : halted.reason
}

function isUnderflow({ reason, opcode, stackItems }: Halt): boolean {
  if (isHiddenUnderflow({ reason, stackItems })) return true
  if (reason.includes('Static')) return stackItems < (OPERANDS_OF_WRITES[opcode] ?? 0)

  // revm takes the salt only after it has charged for the init code.
  const isCost = reason.startsWith('OutOfGas') || reason === 'CreateInitCodeSizeLimit'
  return isCost && opcode === FRAME_OPCODE.create2 && stackItems < CREATE2_OPERANDS
}
