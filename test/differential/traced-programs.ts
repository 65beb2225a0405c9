/**
 * Generates contracts for the tracers that follow single instructions. What these record depends on the order of
 * instructions, on the one that comes next, and on where a frame fails, so the contracts call each other with little gas.
 */
import { code, deploying } from '#ethereum/evm/testing/bytecode.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Facts } from './facts.ts'
import { Fields, fields } from './json-text.ts'

/** Each one calls only those after it. */
const CONTRACTS = ['d1', 'd2', 'd3'].map((byte) => `0x${byte.repeat(20)}`)
/** Delegates to the last contract (EIP-7702). */
const DELEGATOR = `0x${'d7'.repeat(20)}`
/** An absent account, one that delegates, and two precompiles. The second rejects an empty input. */
const OTHERS = [`0x${'de'.repeat(20)}`, DELEGATOR, '4', '9']
const KEYS = [0n, 1n, 2n, 2n ** 256n - 1n]
/** Around the costs of warm and cold accesses, of a store and of a creation. */
const CALL_GAS = [0, 2, 5, 40, 110, 2_150, 2_400, 2_700, 5_500, 25_000, 40_000, 300_000]
const NEAR = [0n, 0n, 1n, 31n, 32n, 64n, 200n]
/** Around the limit up to which geth pads memory, and the limits of 63 and 64 bits. */
const FAR = [
  2n ** 20n - 32n,
  2n ** 20n + 32n,
  2n ** 40n,
  2n ** 63n - 1n,
  2n ** 63n,
  2n ** 64n + 1n,
  2n ** 256n - 1n,
]
const LONG = [2n ** 21n, 2n ** 63n, 2n ** 64n + 32n]
/** What init code returns may be called, so it is empty or begins with STOP. */
const RETURN_WORD = '0 0 MSTORE8 32 0 RETURN'
const ENDINGS = [
  '', '', '', 'STOP', RETURN_WORD, RETURN_WORD, '4 0 REVERT', 'INVALID', '0 JUMP', 'GAS', '0 GAS RETURN', '0 GAS REVERT',
  'ADDRESS EXTCODESIZE', '0 CALLER EXTCODESIZE RETURN', '1 CALLER EXTCODEHASH REVERT', 'CALLER SELFDESTRUCT',
  '1 ADD', '1 SSTORE', '0 4 GAS CALL',
] // biome-ignore format: one table

interface Source {
  readonly prng: Prng
  readonly facts: Pick<Facts, 'isOpGeth'>
}

/** Returns a call, and the state overrides that it needs. */
export function drawTracedPrograms(source: Source): {
  readonly call: Fields
  readonly stateOverrides: Fields
} {
  const { prng } = source
  const word = (value: bigint): string => `0x${value.toString(16).padStart(64, '0')}`
  const accounts = CONTRACTS.map((address, i) => {
    const callees = CONTRACTS.slice(i + 1)
    const program = code(drawProgram(source, callees, prng.between(0, i === 0 ? 14 : 5)))
    const state = { [word(prng.pick(KEYS))]: word(BigInt(i + 7)) }
    return [address, { code: toHex(program), balance: '0x2', state }] as const
  })
  const delegation = { code: `0xef0100${CONTRACTS.at(-1)?.slice(2)}` }
  const gas = prng.chance(0.85) ? 3_000_000 : 21_000 + prng.pick(CALL_GAS)
  const target = prng.chance(0.9)
    ? { to: prng.chance(0.9) ? CONTRACTS[0] : DELEGATOR }
    : { input: toHex(code(drawProgram(source, CONTRACTS, 6))) }
  return {
    call: fields({ ...target, gas: `0x${gas.toString(16)}` }),
    stateOverrides: new Fields([...accounts, [DELEGATOR, delegation]]),
  }
}

/** Returns assembly. Every statement leaves the stack empty. */
function drawProgram(source: Source, callees: readonly string[], statements: number): string {
  const { prng, facts } = source
  const key = () => prng.pick(KEYS)
  // The last account is the one that the frame has created, whose address is kept in memory.
  const account = () => prng.pick([...CONTRACTS, ...OTHERS, 'ADDRESS', `0xff${'d1'.repeat(20)}`, '96 MLOAD'])
  const call = (): string => {
    // op-geth's older EVM rejects a creation in a static call at a later point.
    const opcode = prng.pick([
      'CALL',
      'CALL',
      'CALLCODE',
      'DELEGATECALL',
      facts.isOpGeth ? 'CALL' : 'STATICCALL',
    ])
    const value = opcode.startsWith('CALL') ? prng.pick([0, 0, 1, 9]) : ''
    const callee =
      callees.length === 0 ? '4' : prng.pick(prng.chance(0.7) ? callees : [...OTHERS, '96 MLOAD'])
    return `32 0 ${prng.pick([0, 4])} 0 ${value} ${callee} ${prng.chance(0.4) ? 'GAS' : prng.pick(CALL_GAS)} ${opcode} POP`
  }
  const create = (): string => {
    const init = prng.chance(0.5)
      ? deploying(code('1 SLOAD'))
      : code(drawProgram(source, [], prng.between(0, 2)))
    const stores = [...init].map((byte, i) => `${byte} ${128 + i} MSTORE8`).join(' ')
    const [salt, opcode] = prng.pick([['', 'CREATE'], ['0', 'CREATE2']]) // biome-ignore format: one list
    return `${stores} ${salt} ${init.length} 128 ${prng.pick([0, 0, 0, 9])} ${opcode} 96 MSTORE`
  }
  const hash = (): string =>
    `${prng.pick(prng.chance(0.9) ? NEAR : LONG)} ${prng.pick(prng.chance(0.8) ? NEAR : FAR)} KECCAK256 POP`
  const kinds = [
    () => `${key()} SLOAD POP`,
    () => `${prng.between(0, 2)} ${key()} SSTORE`,
    () => `${key()} TLOAD POP`,
    () => `${prng.between(0, 2)} ${key()} TSTORE`,
    () => `${account()} ${prng.pick(['EXTCODESIZE', 'EXTCODEHASH'])} ${prng.pick(['', 'ISZERO'])} POP`,
    () => `0 8 0 0 ${account()} EXTCODECOPY ${prng.pick(['', 'ISZERO'])} POP`,
    () => `${prng.pick(['GAS', 'GAS GAS ADD', 'TIMESTAMP', 'CALLER BALANCE'])} POP`,
    () => `${toHex(prng.bytes(32))} ${prng.pick([0, 32])} MSTORE`,
    () => '7 32 0 LOG1',
    hash,
    hash,
    call,
    call,
    call,
    create,
  ]
  return [...Array.from({ length: statements }, () => prng.pick(kinds)()), prng.pick(ENDINGS)].join(' ')
}
