/**
 * Generates calls that show the rules of an EVM: each runs one opcode or one precompile, and returns its result and
 * the remaining gas. Recent transactions are weak evidence by themselves, because they need not use what a fork added.
 */
import type { Call } from '#ethereum/rpc/compare/calls.ts'

const GAS = '0xf4240'
/** Enough operands for SWAP16. */
const OPERANDS = '6001'.repeat(20)
/** JUMPDESTs, which are also the immediate bytes of a PUSH. */
const PADDING = '5b'.repeat(32)
/** Returns a zero word, because created code must not begin with 0xef, then the top of the stack and the gas. */
const REPORT = '6020525a60405260606000f3'
/** Ethereum's precompiles, those of rollups (RIP-7212), and the free addresses after both. */
const PRECOMPILES = [...range(1, 24), ...range(0x100, 4)]
/** Input lengths that one precompile or another accepts. */
const INPUT_BYTES = [0, 64, 128, 160, 192, 213, 256, 288, 384, 512]

/** Lists the probes. Each is the init code of a contract, so none needs state or overrides. */
export function ruleProbes(): Call[] {
  const opcodes = range(0, 256).map((opcode) => `${OPERANDS}${hex(opcode, 1)}${PADDING}`)
  // STATICCALL with 400,000 gas and an input of zeros. RETURNDATASIZE is added to twice its status.
  const precompiles = PRECOMPILES.flatMap((address) =>
    INPUT_BYTES.map((bytes) => `6000600061${hex(bytes, 2)}61010061${hex(address, 2)}62061a80fa80013d01`),
  )
  return [...opcodes, ...precompiles].map((code) => ({
    method: 'eth_call',
    params: [{ data: `0x${code}${REPORT}`, gas: GAS }, 'latest'],
  }))
}

function range(from: number, length: number): number[] {
  return Array.from({ length }, (_, i) => from + i)
}

function hex(value: number, bytes: number): string {
  return value.toString(16).padStart(2 * bytes, '0')
}
