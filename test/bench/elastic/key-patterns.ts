/** Calls that differ in the keys that they read. Each brings its code as a state override, so it runs on any chain. */
import { hash } from 'node:crypto'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import type { Hex } from '#base/lib/bytes.ts'

const HOT_SLOTS = 200
/** Each step takes a key from the stack, and leaves the next one. */
const STEPS = {
  hot: `37 ADD ${HOT_SLOTS} SWAP1 MOD DUP1 SLOAD POP `,
  new: '1 ADD DUP1 SLOAD POP ',
  dependent: 'DUP1 SLOAD ADD 0 MSTORE 32 0 KECCAK256 ',
}
const HASHES = '0 MSTORE 20000 :next 32 0 KECCAK256 0 MSTORE 1 SWAP1 SUB DUP1 @next JUMPI POP 0 MLOAD '

const PROGRAMS = {
  '20,000 hashes': HASHES,
  '8 of 200 hot slots': STEPS.hot.repeat(8),
  '10 new slots': STEPS.new.repeat(10),
  '8 dependent slots': STEPS.dependent.repeat(8),
  '100 dependent slots': STEPS.dependent.repeat(100),
}
export type KeyPattern = keyof typeof PROGRAMS
export const KEY_PATTERNS = Object.keys(PROGRAMS) as readonly KeyPattern[]

/** Returns the parameters of an `eth_call` at the head. Calls with the same seed read the same keys. */
export function callOf(pattern: KeyPattern, seed: string): [call: object, block: string, overrides: object] {
  const to: Hex = `0x${hash('sha256', pattern).slice(0, 40)}`
  const code = assemble(`4 CALLDATALOAD ${PROGRAMS[pattern]} 0 MSTORE 32 0 RETURN`)
  return [{ to, data: `0xc01dca11${hash('sha256', seed)}` }, 'latest', { [to]: { code } }]
}
