/**
 * Differential test of the fast interpreter loop (`crates/evm/src/fast_path.rs`) against plain revm, which
 * runs when steps are traced.
 */
import assert from 'node:assert/strict'
import { testBothBuilds } from '#test/support/evm-builds.ts'
import { createEvm } from '#ethereum/revm/evm.ts'
import type { EvmOutcome } from '#ethereum/revm/evm-values.ts'
import { bigintFrom, bigintTo, concatBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { environmentOf } from './environment.ts'
import { code } from './testing/bytecode.ts'
import { address, createWorld, type World } from './testing/world.ts'

const FORKS = ['homestead', 'byzantium', 'petersburg', 'london', 'shanghai', 'osaka', 'amsterdam'] as const
const PROGRAMS = Number(process.env['PROGRAMS'] ?? 400)
const WORDS = [
  0n,
  1n,
  31n,
  32n,
  64n,
  135n,
  136n,
  224n,
  225n,
  255n,
  256n,
  2n ** 32n,
  2n ** 64n,
  2n ** 128n,
  2n ** 255n,
]
/** Arithmetic, comparisons, bits, KECCAK256, the call's value and data, POP, MLOAD, MSTORE, MSIZE, GAS and PUSH0. */
const OPCODES = [
  1, 2, 3, 4, 6, 9, 11, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 27, 28, 29, 32, 52, 53, 54, 61, 80, 81, 82, 89, 90, 95,
] // biome-ignore format: one table
/** Digits in base 2^32 that lead to the carries and corrections of long division. */
const DIGITS = [0n, 0n, 1n, 2n, 0x7fff_ffffn, 0x8000_0000n, 0x8000_0001n, 0xffff_fffen, 0xffff_ffffn]
/** Operands for which long division overestimates a digit of the quotient, which random ones rarely do. */
const OVERESTIMATED = [2n ** 127n - 2n ** 95n, 2n ** 95n + 1n, 2n ** 95n + 1n] as const
const CALL_DATA = createPrng('call data').bytes(100)
const SILENT_STEP_WATCHER = {
  hasStack: false,
  hasMemory: false,
  hasStorage: false,
  hasReturnData: false,
  textBytesMax: -1,
  text() {},
}

const evm = createEvm()

for (const fork of FORKS)
  testBothBuilds(`random code has the same outcome with and without the fast loop in ${fork}`, () => {
    const world = createWorld({}, fork)
    const prng = createPrng(fork)
    let returned = 0
    for (let i = 0; i < PROGRAMS; i++) {
      const program = randomCode(prng)
      const outcome = runBothPaths(world, program, 40_000n)
      if (outcome.kind !== 'success') continue
      returned++
      runBothPaths(world, program, outcome.gasUsed - BigInt(prng.between(0, 399)))
    }
    assert.ok(returned > PROGRAMS / 4, `${returned} programs returned`)
  })

testBothBuilds('the fast loop computes arithmetic on words of every length as BigInt does', () => {
  const signed = (word: bigint): bigint => BigInt.asIntN(256, word)
  const bits = (word: bigint): bigint => (word < 256n ? word : 256n)
  const operations: readonly (readonly [number, (a: bigint, b: bigint, c: bigint) => bigint | boolean])[] = [
    [0x02, (a, b) => a * b],
    [0x04, (a, b) => b && a / b],
    [0x06, (a, b) => b && a % b],
    [0x09, (a, b, c) => c && (a * b) % c],
    [0x0b, (a, b) => (a < 32n ? BigInt.asIntN(8 * Number(a) + 8, b) : b)],
    [0x10, (a, b) => a < b],
    [0x12, (a, b) => signed(a) < signed(b)],
    [0x1b, (a, b) => b << bits(a)],
    [0x1c, (a, b) => b >> bits(a)],
    [0x1d, (a, b) => signed(b) >> bits(a)],
  ]
  const steps = operations.map(
    ([opcode], i) =>
      `.82 .82 .82 .${opcode.toString(16).padStart(2, '0')} ${32 * i} MSTORE ${opcode === 0x09 ? '' : 'POP'}`,
  )
  const program = code(
    `64 CALLDATALOAD 32 CALLDATALOAD 0 CALLDATALOAD ${steps.join(' ')} ${32 * steps.length} 0 RETURN`,
  )
  const prng = createPrng('arithmetic')
  const call = deploy(createWorld({}), program)
  const digit = (): bigint => (prng.chance(0.7) ? prng.pick(DIGITS) : bigintFrom(prng.bytes(4)))
  const word = (): bigint =>
    prng.chance(0.1)
      ? BigInt(prng.between(0, prng.pick([33, 260])))
      : Array.from({ length: prng.between(1, 8) }, digit).reduce((sum, each) => (sum << 32n) | each) >>
        BigInt(prng.pick([0, prng.between(0, 31)]))
  const encode = (words: readonly (bigint | boolean)[]): Uint8Array =>
    concatBytes(...words.map((each) => bigintTo(BigInt.asUintN(256, BigInt(each)), 32)))
  for (let i = 0; i < 5 * PROGRAMS; i++) {
    const [a, b, c] = i === 0 ? OVERESTIMATED : [word(), word(), word()]
    const outcome = evm.call({ ...call, gas: 40_000n, data: encode([a, b, c]) })
    const expected = encode(operations.map(([, compute]) => compute(a, b, c)))
    assert.ok('output' in outcome && equalBytes(outcome.output, expected), `${a}, ${b} and ${c}`)
  }
})

testBothBuilds('the fast loop reads the data of an inner call, also if it is empty', () => {
  // The outer frame has 100 bytes of data, and calls itself with fewer.
  const inner = 'CALLDATASIZE 0 MSTORE 0 CALLDATALOAD 32 MSTORE 9 CALLDATALOAD 64 MSTORE 96 0 RETURN'
  const start = code(`CALLDATASIZE 100 .14 0x0100 JUMPI ${inner}`)
  for (const length of [0, 31, 32, 41, 64]) {
    const outer = `JUMPDEST 100 0 0 CALLDATACOPY 96 0 ${length} 3 ADDRESS GAS STATICCALL 1 RETURNDATASIZE 0 RETURN`
    const program = concatBytes(start, new Uint8Array(0x100 - start.length), code(outer))
    const outcome = runBothPaths(createWorld({}), program, 40_000n)
    assert.ok(outcome.kind === 'success' && outcome.output[31] === length)
  }
})

testBothBuilds('the fast loop fails at the same point for lack of gas or stack, also around a jump', () => {
  const world = createWorld({})
  const noData = new Uint8Array()
  const sequences = ['5 ADD', '0 MLOAD', '1 MLOAD', 'POP POP', 'SWAP1 POP', '.91 POP'].concat(
    ['0x0900', '0x0901'].flatMap((to) => [
      `${to} JUMP`,
      `${to} JUMPI`,
      `ISZERO ${to} JUMPI`,
      `${to} DUP1 POP JUMPI`,
    ]),
  )
  for (const sequence of sequences)
    for (const stack of ['', '0', '1', '7 0', '8 7 1', '0 '.repeat(1_023), '1 '.repeat(1_024)]) {
      const start = code(`9 0 MSTORE ${stack} ${sequence} STOP`)
      const program = concatBytes(start, new Uint8Array(0x900 - start.length), code('JUMPDEST 0 MSTORE'))
      const { gasSpent } = runBothPaths(world, program, 40_000n, noData) as { gasSpent: bigint }
      if (gasSpent > 21_100n) continue
      for (let gas = 21_012n; gas < gasSpent; gas++) runBothPaths(world, program, gas, noData)
    }
})

testBothBuilds(
  'the fast loop stops at stack limits, at the end of the code and before an invalid jump',
  () => {
    const programs = [
      ...['1', '0x1000000', 'PUSH0', 'DUP1'].map((word) => `1 ${`${word} `.repeat(1_024)}`),
      ...Array.from({ length: 256 }, (_, opcode) => toHex(Uint8Array.of(opcode)).slice(2)).flatMap((opcode) =>
        [0, 1, 2, 15, 16].map((depth) => `JUMPDEST ${'1 '.repeat(depth)} .${opcode}`),
      ),
      ...['0', '2', '0x100000000', '0x10000000000000000', '0xffffffff'].map(
        (to) => `JUMPDEST 0x5b POP ${to} JUMP`,
      ),
    ]
    const world = createWorld({})
    for (const text of programs) runBothPaths(world, code(text), 40_000n)
  },
)

/** Binds the EVM to a state with this program, and returns a call of it. */
function deploy({ header, rules, view }: World, program: Uint8Array) {
  const codeHash = keccak256(program)
  view.accounts.set(toHex(address(1)), { nonce: 1n, balance: 0n, codeHash })
  view.accounts.set(toHex(address(2)), { nonce: 0n, balance: 7n, codeHash: keccak256(new Uint8Array()) })
  view.codes.clear()
  view.codes.set(toHex(codeHash), program)
  evm.bind(view, environmentOf(header, rules, 'call'))
  return { type: 0, from: address(2), to: address(1), gasPrice: 0n, value: 7n, nonce: 0n }
}

function runBothPaths(world: World, program: Uint8Array, gas: bigint, data = CALL_DATA): EvmOutcome {
  const call = { ...deploy(world, program), gas, data }
  const outcome = evm.call(call)
  assert.deepEqual(
    outcome,
    evm.call(call, { steps: SILENT_STEP_WATCHER }),
    `${toHex(program)} with ${gas} gas`,
  )
  return outcome
}

/** Fills memory and stack, runs random instructions, and returns the memory and the top of the stack. */
function randomCode(prng: Prng): Uint8Array {
  const push = (bytes: Uint8Array): Uint8Array => Uint8Array.of(0x5f + bytes.length, ...bytes)
  const word = (): Uint8Array =>
    prng.chance(0.6)
      ? push(bigintTo(BigInt.asUintN(256, prng.pick(WORDS) * prng.pick([1n, 1n, 1n, -1n])), 32))
      : push(prng.bytes(prng.pick([1, 2, prng.between(1, 32)])))
  const times = (count: number, make: (i: number) => Uint8Array): Uint8Array =>
    concatBytes(...Array.from({ length: count }, (_, i) => make(i)))
  let out = times(8, (i) =>
    concatBytes(push(prng.bytes(32)), code(`${32 * i} MSTORE`), word(), word(), word()),
  )
  const piece = [
    () => concatBytes(word(), word(), Uint8Array.of(prng.pick(OPCODES))),
    () => concatBytes(word(), code('DUP1'), Uint8Array.of(prng.pick(OPCODES))),
    () =>
      code(`${prng.between(0, 139)} ${prng.between(0, 239)} ${prng.pick(['KECCAK256', 'MLOAD', 'MSTORE'])}`),
    () => Uint8Array.of(0x80 + prng.between(0, 31)),
    () => code(`DUP1 ${out.length + 6} ${prng.pick(['JUMP', 'JUMPI'])} GAS JUMPDEST`),
    () => code(`DUP1 ISZERO ${out.length + 7} JUMPI GAS JUMPDEST`),
    () => code(`${prng.between(0, 101)} CALLDATALOAD`),
    () => code(`${prng.between(0, 255)} ADD`),
    () => concatBytes(word(), word(), Uint8Array.of(0x90 + prng.between(0, 15)), code('POP POP')),
  ]
  for (let i = 0; i < 8; i++) out = concatBytes(out, prng.pick(piece)())
  return concatBytes(
    out,
    times(20, (i) => code(`${256 + 32 * i} MSTORE`)),
    code('896 0 RETURN'),
  )
}
