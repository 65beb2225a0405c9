/** A minimal EVM assembler, for the programs that a node and Drover's EVM both run. */
import type { Hex } from '#base/lib/bytes.ts'

/**
 * Runs of mnemonics with consecutive opcodes. Each run starts with the opcode of its first mnemonic, as two
 * hex digits.
 */
const NAMES = `00 STOP ADD MUL SUB DIV SDIV MOD SMOD ADDMOD MULMOD EXP SIGNEXTEND 10 LT GT SLT SGT EQ ISZERO AND OR XOR NOT
  BYTE SHL SHR SAR CLZ 20 KECCAK256 30 ADDRESS BALANCE ORIGIN CALLER CALLVALUE CALLDATALOAD CALLDATASIZE CALLDATACOPY
  CODESIZE CODECOPY GASPRICE EXTCODESIZE EXTCODECOPY RETURNDATASIZE RETURNDATACOPY EXTCODEHASH BLOCKHASH COINBASE TIMESTAMP
  NUMBER PREVRANDAO GASLIMIT CHAINID SELFBALANCE BASEFEE BLOBHASH BLOBBASEFEE 50 POP MLOAD MSTORE MSTORE8 SLOAD SSTORE JUMP
  JUMPI PC MSIZE GAS JUMPDEST TLOAD TSTORE MCOPY PUSH0 ${numbered('PUSH', 32)} ${numbered('DUP', 16)} ${numbered('SWAP', 16)}
  LOG0 LOG1 LOG2 LOG3 LOG4 f0 CREATE CALL CALLCODE RETURN DELEGATECALL CREATE2 fa STATICCALL fd REVERT INVALID SELFDESTRUCT`

/** The opcodes up to Osaka, by mnemonic. */
export const OPCODES: ReadonlyMap<string, number> = new Map(
  NAMES.split(/\s+(?=[\da-f]{2} )/).flatMap((run) => {
    const [first, ...names] = run.split(/\s+/)
    return names.map((name, i) => [name, Number(`0x${first}`) + i] as const)
  }),
)

/** Lists the mnemonics of a family, such as `DUP1 DUP2`. */
export function numbered(family: string, count: number): string {
  return Array.from({ length: count }, (_, i) => family + (i + 1)).join(' ')
}

/**
 * Assembles bytecode from text such as `1 0 SSTORE STOP`. A number is pushed, in as many bytes as it has if it is
 * written in hex. `:name` is a JUMPDEST, `@name` pushes its offset, and `.0c` is a raw byte.
 */
export function assemble(text: string): Hex {
  const labels = new Map<string, number>()
  const encode = (word: string, offset: number): string => {
    if (word.startsWith('.')) return word.slice(1)
    if (word.startsWith('@')) return `61${hexOf(labels.get(word.slice(1)) ?? 0, 2)}`

    if (word.startsWith(':')) labels.set(word.slice(1), offset)
    const opcode = OPCODES.get(word.startsWith(':') ? 'JUMPDEST' : word)
    if (opcode !== undefined) return hexOf(opcode, 1)

    // Any other word is a number, which becomes a PUSH of its size.
    const digits = word.startsWith('0x') ? word.length - 2 : BigInt(word).toString(16).length
    const bytes = Math.ceil(digits / 2)
    return hexOf(0x5f + bytes, 1) + hexOf(BigInt(word), bytes)
  }

  const words = text.match(/\S+/g) ?? []
  const pass = (): string => words.reduce<string>((code, word) => code + encode(word, code.length / 2), '')

  // The first pass only finds the offsets of the labels, so that the second can resolve forward jumps.
  pass()
  return `0x${pass()}`
}

/** Writes a number as big-endian hex digits, without a prefix. */
export function hexOf(value: number | bigint, bytes = 32): string {
  return value.toString(16).padStart(2 * bytes, '0')
}
