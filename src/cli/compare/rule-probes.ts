/**
 * Generates calls that reveal the rules of an EVM: each runs one opcode or one precompile, and returns its
 * result and the remaining gas. Recent transactions are weak evidence by themselves, because they may not use
 * what a fork added.
 */
import type { Call } from '#ethereum/rpc/compare/calls.ts'

const GAS = '0xf4240'
/** The code before the opcode under test. It pushes 20 operands, which is enough for SWAP16. */
const OPERANDS = '6001'.repeat(20)
/**
 * The code after the opcode under test: JUMPDESTs, which do nothing, and which a PUSH takes as its immediate
 * bytes.
 */
const PADDING = '5b'.repeat(32)
/**
 * The code that ends each probe. It returns the top of the stack and the remaining gas. A zero word precedes
 * them, because created code must not begin with 0xef.
 */
const REPORT = '6020525a60405260606000f3'
/**
 * The addresses to probe: Ethereum's precompiles, those of rollups (RIP-7212), and a few unused addresses
 * after each range.
 */
const PRECOMPILES = [...range(1, 24), ...range(0x100, 4)]
/** Input lengths that one precompile or another accepts. */
const INPUT_BYTES = [0, 64, 128, 160, 192, 213, 256, 288, 384, 512]

/** Lists the probes. Each is the init code of a contract, so none needs state or overrides. */
export function ruleProbes(): Call[] {
  const opcodes = range(0, 256).map((opcode) => `${OPERANDS}${hex(opcode, 1)}${PADDING}`)

  // Each of these makes a STATICCALL with 400,000 gas and an input of zeros. Its result is twice the status of
  // that call, plus RETURNDATASIZE.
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
