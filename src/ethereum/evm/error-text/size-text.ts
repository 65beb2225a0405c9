/**
 * Reproduces geth's error messages for instructions with oversized operands (core/vm/interpreter.go,
 * memory_table.go, gas_table.go). geth first computes the memory size that the instruction needs, then the
 * gas for it. An error in the first step is reported as is, and one in the second is wrapped in `out of gas`.
 */
import { type Halted, SPEC } from '#ethereum/revm/evm-values.ts'
import { codeBytesMax, initCodeBytesMax } from '#ethereum/evm/code-size.ts'

const WORD_BYTES = 32n
const UINT64_END = 1n << 64n
/** The most memory for which geth can compute the gas without an overflow. */
const PRICED_MEMORY_BYTES_MAX = 0x1f_ffff_ffe0n

/** CALL, CALLCODE and DELEGATECALL: the calls that existed before EIP-150. */
const CALLS: readonly number[] = [0xf1, 0xf2, 0xf4]
const CREATE = 0xf0
const CREATE2 = 0xf5
const CREATIONS: ReadonlySet<number> = new Set([CREATE, CREATE2])

/** Returns geth's error message if an oversized operand caused the halt, and undefined otherwise. */
export function sizeText(
  halted: Pick<Halted, 'reason' | 'opcode' | 'operands'>,
  spec: number,
): string | undefined {
  const { reason, opcode, operands } = halted

  // The EVM omits the operands if geth would run out of gas before it checks the bounds of the returned data.
  if (reason === 'OutOfOffset' && operands.length === 0) return 'out of gas'
  // If CREATE2 runs out of gas after reading its salt, the salt is not among the operands.
  if (operands.length === 0 || (opcode === CREATE2 && reason === 'OutOfGas(Basic)')) return undefined

  const end = memoryEnd(opcode, operands)
  if (end >= UINT64_END) return 'gas uint64 overflow'
  if (end > PRICED_MEMORY_BYTES_MAX) return 'out of gas: gas uint64 overflow'

  // Before EIP-150, a call is charged for all the gas that it requests, so a request above 64 bits overflows.
  if (spec < SPEC.tangerine && CALLS.includes(opcode) && (operands[0] as bigint) >= UINT64_END)
    return 'out of gas: gas uint64 overflow'

  const initCodeBytes = CREATIONS.has(opcode) && spec >= SPEC.shanghai ? (operands[2] as bigint) : 0n
  if (initCodeBytes > initCodeBytesMax(spec))
    return `out of gas: max initcode size exceeded: code size ${initCodeBytes} limit ${initCodeBytesMax(spec)}`
  if (reason === 'CreateContractSizeLimit')
    return `max code size exceeded: code size ${operands[1]} limit ${codeBytesMax(spec)}`
  return undefined
}

/** Returns the memory size that an instruction needs in bytes, rounded up to whole words. */
export function memoryEnd(opcode: number, operands: readonly bigint[]): bigint {
  const at = (index: number): bigint => operands[index] ?? 0n
  const end = (offset: bigint, length: bigint): bigint =>
    length === 0n ? 0n : ((offset + length + WORD_BYTES - 1n) / WORD_BYTES) * WORD_BYTES

  switch (opcode) {
    case 0x51: // MLOAD
    case 0x52: // MSTORE
      return end(at(0), WORD_BYTES)
    case 0x53: // MSTORE8
      return end(at(0), 1n)
    case 0x37: // CALLDATACOPY
    case 0x39: // CODECOPY
    case 0x3e: // RETURNDATACOPY
      return end(at(0), at(2))
    case 0x3c: // EXTCODECOPY
      return end(at(1), at(3))
    case 0x5e: // MCOPY
      return larger(end(at(0), at(2)), end(at(1), at(2)))
    case 0xf0: // CREATE
    case 0xf5: // CREATE2
      return end(at(1), at(2))
    case 0xf1: // CALL
    case 0xf2: // CALLCODE
      return larger(end(at(3), at(4)), end(at(5), at(6)))
    case 0xf4: // DELEGATECALL
    case 0xfa: // STATICCALL
      return larger(end(at(2), at(3)), end(at(4), at(5)))
    default: // KECCAK256, LOG, RETURN, REVERT
      return end(at(0), at(1))
  }
}

function larger(a: bigint, b: bigint): bigint {
  return a > b ? a : b
}
