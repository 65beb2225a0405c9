/**
 * Differential test of the fast interpreter loop (`crates/evm/src/fast_path.rs`) against plain revm, which
 * runs when steps are traced.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { createEvm } from '#wasm/evm.ts'
import type { EvmOutcome } from '#wasm/evm-values.ts'
import { bigintTo, concatBytes, toHex } from '#lib/bytes.ts'
import { createPrng, type Prng } from '#lib/prng.ts'
import { keccak256 } from '#wasm/keccak.ts'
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
/** Arithmetic, comparisons, bits, KECCAK256, POP, MLOAD, MSTORE, MSIZE, GAS and PUSH0. */
const OPCODES = [1, 2, 3, 4, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 27, 28, 29, 32, 80, 81, 82, 89, 90, 95]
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
  test(`random code has the same outcome with and without the fast loop in ${fork}`, () => {
    const [world, prng] = [createWorld({}, fork), createPrng(fork)]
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

test('the fast loop stops at stack limits, at the end of the code and before an invalid jump', () => {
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
})

function runBothPaths({ header, rules, view }: World, program: Uint8Array, gas: bigint): EvmOutcome {
  const codeHash = keccak256(program)
  view.accounts.set(toHex(address(1)), { nonce: 1n, balance: 0n, codeHash })
  view.codes.clear()
  view.codes.set(toHex(codeHash), program)
  evm.bind(view, environmentOf(header, rules, 'call'))
  const call = {
    type: 0,
    from: address(2),
    to: address(1),
    gas,
    gasPrice: 0n,
    value: 0n,
    nonce: 0n,
    data: new Uint8Array(),
  }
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
      : push(prng.bytes(prng.pick([1, 1, 2, 3, 4, 8, 20, 32])))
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
  ]
  for (let i = 0; i < 8; i++) out = concatBytes(out, prng.pick(piece)())
  return concatBytes(
    out,
    times(20, (i) => code(`${256 + 32 * i} MSTORE`)),
    code('896 0 RETURN'),
  )
}
