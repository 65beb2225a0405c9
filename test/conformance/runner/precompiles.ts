/**
 * Runs precompiles with each implementation available on this platform, and compares the outcomes with those
 * of WebAssembly alone.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { withNativeCode } from '#test/support/evm-builds.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { loadAddon, loadSecp256k1 } from '#service/runtime/wasm.ts'
import { createEvm } from '#ethereum/revm/evm.ts'
import { type NativeCode, nativeCode } from '#ethereum/revm/module.ts'
import { recoverAddress } from '#ethereum/revm/recover.ts'
import { type CallOutcome, createCallRunner } from '#ethereum/evm/call/call.ts'
import { createWorld, type World } from '#ethereum/evm/testing/world.ts'
import { bigintFrom, bigintTo, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import type { Counts, Verdict } from './run.ts'

interface Vector {
  readonly Name: string
  readonly Input: string
  readonly Expected?: string
  readonly Gas?: number
  readonly ExpectedError?: string
}

/** The address of each precompile, and a fork with the gas prices of the vectors. */
const PRECOMPILES: Record<string, readonly [address: number, fork: Fork]> = {
  ecRecover: [0x01, 'cancun'],
  modexp: [0x05, 'byzantium'],
  modexp_eip2565: [0x05, 'berlin'],
  modexp_eip7883: [0x05, 'osaka'],
  bn256Add: [0x06, 'cancun'],
  bn256ScalarMul: [0x07, 'cancun'],
  bn256Pairing: [0x08, 'cancun'],
  blake2F: [0x09, 'cancun'],
  blake2f: [0x09, 'cancun'],
  pointEvaluation: [0x0a, 'cancun'],
  blsG1Add: [0x0b, 'prague'],
  blsG1Mul: [0x0c, 'prague'],
  blsG1MultiExp: [0x0c, 'prague'],
  blsG2Add: [0x0d, 'prague'],
  blsG2Mul: [0x0e, 'prague'],
  blsG2MultiExp: [0x0e, 'prague'],
  blsPairing: [0x0f, 'prague'],
  blsMapG1: [0x10, 'prague'],
  blsMapG2: [0x11, 'prague'],
  p256Verify: [0x100, 'osaka'],
}

const ENOUGH_GAS = 1n << 50n
/** Random inputs are derived from vectors up to this gas cost, and run with at most twice as much gas. */
const DRAWN_GAS_MAX = 80_000
/** The field moduli and group orders of secp256k1, BN254 and P-256. */
const EDGES = [
  0xfffffffffffffffffffffffffffffffffffffffffffffffffffffffefffffc2fn,
  0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141n,
  0x30644e72e131a029b85045b68181585d97816a916871ca8d3c208c16d87cfd47n,
  0x30644e72e131a029b85045b68181585d2833e84879b9709143e1f593f0000001n,
  0xffffffff00000001000000000000000000000000ffffffffffffffffffffffffn,
  0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n,
]

export const IMPLEMENTATIONS: Readonly<Record<string, NativeCode | undefined>> = {
  addon: loadAddon(),
  secp256k1: loadSecp256k1(),
}

export interface Case {
  readonly name: string
  readonly address: number
  readonly world: World
  readonly input: Uint8Array
  readonly gas: bigint
  readonly vector?: Vector
}

export function vectorFiles(dir: string): string[] {
  return readdirSync(dir).filter((name) => name.endsWith('.json'))
}

export function readCases(dir: string, file: string): Case[] {
  const [address, fork] =
    PRECOMPILES[file.replace(/^fail-|\.json$/g, '')] ??
    assert.fail(`${file} belongs to an unknown precompile`)
  const world = createWorld({}, fork)
  return (JSON.parse(readFileSync(join(dir, file), 'utf8')) as Vector[]).map((vector) => ({
    name: `${file} ${vector.Name}`,
    address,
    world,
    vector,
    input: fromHex(`0x${vector.Input}`),
    gas: ENOUGH_GAS,
  }))
}

export function modexpInput(base: Uint8Array, exponent: Uint8Array, modulus: Uint8Array): Uint8Array {
  const operands = [base, exponent, modulus]
  return concatBytes(...operands.map(({ length }) => bigintTo(BigInt(length), 32)), ...operands)
}

interface Comparison {
  readonly dir: string
  readonly files: readonly string[]
  readonly vectors: 'all' | 'cheap'
  readonly inputs: number
}

/** Compares the implementations on all vectors, then on `inputs` random mutations of them. */
export function comparePrecompiles(
  { dir, files, inputs, vectors }: Comparison,
  report: (name: string, verdict: Verdict) => void,
): Counts {
  const counts = { passed: 0, failed: 0, skipped: 0 }
  const note = (name: string, verdict: Verdict): void => {
    counts[verdict.kind]++
    report(name, verdict)
  }
  for (const [name, implementation] of Object.entries(IMPLEMENTATIONS))
    if (!implementation) note(name, { kind: 'skipped', reason: 'it cannot be loaded on this platform' })
  const lists = files.map((file) => readCases(dir, file))
  const cheap = lists.map((list) => list.filter(({ vector }) => (vector?.Gas ?? 0) <= DRAWN_GAS_MAX))
  for (const one of (vectors === 'all' ? lists : cheap).flat()) note(one.name, judge(one))
  // Every implementation supports ecrecover, so it gets a fifth of the inputs.
  const drawn = cheap.flatMap((list) => new Array<Case[]>(list[0]?.address === 1 ? 7 : 1).fill(list))
  const prng = createPrng('precompiles')
  for (let i = 0; i < inputs; i++) note(`random input ${i}`, judge(mutate(prng.pick(prng.pick(drawn)), prng)))
  return counts
}

/** One for each build, because an EVM keeps the instance that it creates first. */
const runners = { native: createCallRunner(createEvm()), wasm: createCallRunner(createEvm()) }

export function callPrecompile({ address, world, input, gas }: Case): CallOutcome {
  const runner = nativeCode()?.newEvm === undefined ? runners.wasm : runners.native
  return runner.call({ to: bigintTo(BigInt(address), 20), input }, { ...world, gasMax: gas, pace: unpaced })
}

function judge(one: Case): Verdict {
  const run = () => [callPrecompile(one), one.address === 1 && signerOf(one.input)]
  const expected = withNativeCode(undefined, run)
  for (const [name, implementation] of Object.entries(IMPLEMENTATIONS)) {
    if (implementation === undefined || (name === 'secp256k1' && one.address !== 1)) continue
    if (isDeepStrictEqual(withNativeCode(implementation, run), expected)) continue
    return {
      kind: 'failed',
      reason: `${name} differs at ${one.address} with ${one.gas} gas for ${toHex(one.input)}`,
    }
  }
  return { kind: 'passed' }
}

/** Recovers the signer through the code path for transaction senders. */
function signerOf(input: Uint8Array): Uint8Array | undefined {
  const word = (i: number): bigint => bigintFrom(input.subarray(32 * i, 32 * i + 32))
  return recoverAddress(bigintTo(word(0), 32), Number(word(1)) - 27, word(2), word(3))
}

function mutate(one: Case, prng: Prng): Case {
  const input = one.input.slice()
  const at = prng.between(0, input.length)
  const withWord = (word: Uint8Array): Uint8Array =>
    concatBytes(input.subarray(0, at & ~31), word, input.subarray((at & ~31) + 32))
  const change = prng.pick<() => Partial<Case>>([
    () => ({ input: input.fill((input[at] ?? 0) ^ (1 << prng.between(0, 7)), at, at + 1) }),
    () => ({ input: withWord(prng.bytes(32)) }),
    // The last word is often a scalar, for which every value is valid.
    () => ({ input: concatBytes(input.subarray(0, -32), prng.bytes(32)) }),
    () => ({ input: withWord(bigintTo(prng.pick([1n, 28n, ...EDGES]) + BigInt(prng.between(-1, 1)), 32)) }),
    () => ({ input: prng.chance(0.5) ? input.subarray(0, at) : concatBytes(input, prng.bytes(at % 64)) }),
    () => ({ gas: BigInt(21_000 + 16 * input.length + prng.between(0, one.vector?.Gas ?? 0)) }),
    // The hashes have no vectors.
    () => ({ address: prng.pick([2, 3, one.address]), input: prng.bytes(input.length) }),
  ])
  return { ...one, gas: BigInt(2 * DRAWN_GAS_MAX), ...change() }
}
