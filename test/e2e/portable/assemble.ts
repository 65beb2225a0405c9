/** A small assembler for EVM bytecode. */
import type { Hex } from '#lib/bytes.ts'

const NAMES = `00 STOP ADD MUL SUB DIV SDIV MOD SMOD ADDMOD MULMOD EXP SIGNEXTEND 10 LT GT SLT SGT EQ ISZERO AND OR XOR NOT BYTE SHL SHR SAR CLZ
  20 KECCAK256 30 ADDRESS BALANCE ORIGIN CALLER CALLVALUE CALLDATALOAD CALLDATASIZE CALLDATACOPY CODESIZE CODECOPY GASPRICE EXTCODESIZE
  EXTCODECOPY RETURNDATASIZE RETURNDATACOPY EXTCODEHASH BLOCKHASH COINBASE TIMESTAMP NUMBER PREVRANDAO GASLIMIT CHAINID SELFBALANCE BASEFEE
  BLOBHASH BLOBBASEFEE 50 POP MLOAD MSTORE MSTORE8 SLOAD SSTORE JUMP JUMPI PC MSIZE GAS JUMPDEST TLOAD TSTORE MCOPY PUSH0 80 DUP1 DUP2 90 SWAP1
  a0 LOG0 LOG1 LOG2 LOG3 LOG4 f0 CREATE CALL CALLCODE RETURN DELEGATECALL CREATE2 fa STATICCALL fd REVERT INVALID SELFDESTRUCT`

/** Assembles opcodes. Numbers are pushed, `:name` is a JUMPDEST, and `@name` pushes its offset. */
export function assemble(text: string): Hex {
  const opcodes = new Map<string, number>()
  let next = 0
  for (const name of NAMES.split(/\s+/))
    if (/^[0-9a-f]{2}$/.test(name)) next = Number.parseInt(name, 16)
    else opcodes.set(name, next++)
  const hex = (value: number | bigint, bytes: number) => value.toString(16).padStart(2 * bytes, '0')
  const labels = new Map<string, number>()
  let code = ''
  for (let pass = 0; pass < 2; pass++) {
    code = ''
    for (const token of text.trim().split(/\s+/)) {
      const opcode = opcodes.get(token)
      if (opcode !== undefined) code += hex(opcode, 1)
      else if (token.startsWith('@')) code += `61${hex(labels.get(token.slice(1)) ?? 0, 2)}`
      else if (token.startsWith(':')) {
        labels.set(token.slice(1), code.length / 2)
        code += '5b'
      } else {
        const bytes = Math.ceil((token.startsWith('0x') ? token.slice(2) : hex(BigInt(token), 1)).length / 2)
        code += hex(0x5f + bytes, 1) + hex(BigInt(token), bytes)
      }
    }
  }
  return `0x${code}`
}
