/**
 * Compares the addon's own backends (crates/native/src/crypto) with the WebAssembly module, on inputs that mutations of
 * the public vectors do not reach.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { createWorld } from '#ethereum/evm/testing/world.ts'
import { bigintFrom, bigintTo, concatBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { callPrecompile, modexpInput } from '#test/conformance/runner/precompiles.ts'
import { addon, NEEDS_ADDON, withNativeCode } from '#test/support/evm-builds.ts'
import { sized } from '#test/support/size.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'

const SHA256 = 2
const MODEXP = 5
const ADD = 6
const MULTIPLY = 7
const PAIRING = 8
const GAS = 50_000_000
/** BN254's field modulus and group order, and the prime factors of its twist's cofactor. */
const P = 0x30644e72e131a029b85045b68181585d97816a916871ca8d3c208c16d87cfd47n
const R = 0x30644e72e131a029b85045b68181585d2833e84879b9709143e1f593f0000001n
const COFACTORS = [
  10_069n,
  5_864_401n,
  1_875_725_156_269n,
  197620364512881247228717050342013327560683201906968909n,
]
const COFACTOR = 2n * P - R
const BLS12_381_ORDER = 0x73eda753299d7d483339d80809a1d80553bda402fffe5bfeffffffff00000001n
const G1 = words(1n, 2n)
const world = createWorld({}, 'prague')

test('native SHA-256 equals WebAssembly for every length up to five blocks', NEEDS_ADDON, () => {
  const prng = createPrng('sha256')
  for (let length = 0; length <= 320; length++) assert.ok(run(SHA256, prng.bytes(length)))
})

test('native modexp equals WebAssembly for odd, even and degenerate operands', NEEDS_ADDON, () => {
  const prng = createPrng('modexp')
  for (let i = 0; i < sized(4_000, 200_000); i++) {
    const bytesMax = prng.chance(0.03) ? 1_024 : prng.pick([2, 8, 32, 33, 130])
    const exponent = drawNumber(prng, prng.pick([1, 2, bytesMax > 130 ? 6 : 40]))
    assert.ok(run(MODEXP, modexpInput(drawNumber(prng, bytesMax), exponent, drawNumber(prng, bytesMax))))
  }
})

test(
  'native BN254 arithmetic equals WebAssembly for equal, opposite, infinite and invalid points',
  NEEDS_ADDON,
  () => {
    const prng = createPrng('bn254')
    for (let i = 0; i < sized(200, 20_000); i++) {
      const scalar = drawScalar(prng)
      const point = g1Times(scalar)
      assert.ok(run(MULTIPLY, concatBytes(point, words(drawScalar(prng)))))
      for (const other of [point, g1Times(R - (scalar % R)), G1, words(0n, 0n)])
        assert.ok(run(ADD, concatBytes(point, other)))
      assert.equal(run(ADD, spoiled(concatBytes(point, G1), prng)), undefined)
      assert.equal(run(MULTIPLY, concatBytes(spoiled(point, prng), words(scalar))), undefined)
    }
  },
)

test('native BN254 pairings equal WebAssembly, also across mcl’s batches of 16 pairs', NEEDS_ADDON, () => {
  const prng = createPrng('pairing')
  const generator = times(drawTwistPoint(prng), COFACTOR)
  for (let i = 0; i < sized(24, 1_000); i++) {
    const terms = Array.from(
      { length: i % 36 },
      () => [drawScalar(prng), BigInt(prng.between(0, 20))] as const,
    )
    const pairs = terms.flatMap(([a, b]) => [g1Times(a), encode(times(generator, b))])
    const sum = terms.reduce((all, [a, b]) => (all + a * b) % R, 0n)
    for (const error of [0n, 1n]) {
      const input = concatBytes(...pairs, g1Times(R - sum + error), encode(generator))
      assert.deepEqual(run(PAIRING, input), words(1n - error))
      assert.equal(run(PAIRING, spoiled(input, prng)), undefined)
    }
  }
})

// The check is an endomorphism of a cyclic group, so one point of each prime order determines its kernel.
test('the native BN254 pairing rejects points of every order outside G2', NEEDS_ADDON, () => {
  assert.equal(
    COFACTORS.reduce((a, b) => a * b),
    COFACTOR,
  )
  const point = drawTwistPoint(createPrng('twist'))
  for (const order of [R, ...COFACTORS, ...COFACTORS.map((factor) => factor * R)]) {
    const g2 = encode(times(point, (COFACTOR * R) / order))
    for (const g1 of [G1, words(0n, 0n)])
      assert.equal(run(PAIRING, concatBytes(g1, g2)) !== undefined, order === R, `order ${order}`)
  }
})

test('native BLS12-381 multiplications equal WebAssembly for scalars beyond the order', NEEDS_ADDON, () => {
  const prng = createPrng('bls12-381')
  for (const { map, msm, element } of [
    { map: 0x10, msm: 0x0c, element: words(0n, 7n) },
    { map: 0x11, msm: 0x0e, element: words(0n, 7n, 0n, 8n) },
  ]) {
    const point = run(map, element) ?? assert.fail('every element maps to a point')
    for (let i = 0; i < sized(40, 2_000); i++) {
      const terms = Array.from({ length: 1 + (i % 3) }, () => [
        point,
        words(drawScalar(prng, BLS12_381_ORDER)),
      ])
      assert.ok(run(msm, concatBytes(...terms.flat())))
    }
  }
})

/** Returns the output, or undefined if the precompile fails. Asserts that both builds have the same outcome. */
function run(address: number, input: Uint8Array): Uint8Array | undefined {
  const name = `${address} with ${toHex(input)}`
  const call = () => callPrecompile({ name, address, world, input, gas: BigInt(GAS) })
  const expected = withNativeCode(undefined, call)
  assert.deepEqual(withNativeCode(addon, call), expected, name)
  // The fallback to WebAssembly would hide a backend that fails, and costs many times as much.
  const written = addon?.precompile(SPEC.prague, address, GAS, input, new Uint8Array(2_048))
  assert.notEqual(written, 0, name)
  return expected.kind === 'returned' ? expected.output : undefined
}

/** Draws a number that often has long runs of zeros or ones. */
function drawNumber(prng: Prng, bytesMax: number): Uint8Array {
  const bytes = prng.chance(0.5) ? bytesMax : prng.between(0, bytesMax)
  const shift = () => BigInt(prng.pick([0, prng.between(0, 8 * bytes), 64 * prng.between(0, bytes >> 3)]))
  const random = bigintFrom(prng.bytes(bytes))
  const value = prng.pick([random, random >> shift(), 1n, 3n, -1n]) << shift()
  return bigintTo(BigInt.asUintN(8 * bytes, value + prng.pick([0n, 0n, 1n, -1n])), bytes)
}

function drawScalar(prng: Prng, order = R): bigint {
  const nearOrder = BigInt(prng.between(1, Number(2n ** 256n / order))) * order + BigInt(prng.between(-2, 2))
  return prng.pick([nearOrder, bigintFrom(drawNumber(prng, 32)), bigintFrom(prng.bytes(32))])
}

/** Moves one coordinate off the curve or out of the field. */
function spoiled(points: Uint8Array, prng: Prng): Uint8Array {
  const at = 32 * prng.between(0, points.length / 32 - 1)
  const word = bigintFrom(points.subarray(at, at + 32)) + prng.pick([1n, P, 1n << 254n, 1n << 255n])
  return concatBytes(points.subarray(0, at), words(word), points.subarray(at + 32))
}

function g1Times(scalar: bigint): Uint8Array {
  return run(MULTIPLY, concatBytes(G1, words(scalar))) ?? assert.fail('every scalar is valid')
}

function words(...values: readonly bigint[]): Uint8Array {
  return concatBytes(...values.map((value) => bigintTo(value, 32)))
}

type Fp2 = readonly [real: bigint, imaginary: bigint]
/** A point of the twist y² = x³ + 3 / (9 + i), or undefined for the point at infinity. */
type Point = readonly [x: Fp2, y: Fp2] | undefined

function encode(point: Point): Uint8Array {
  return words(...(point?.flatMap((element) => element.toReversed()) ?? [0n, 0n, 0n, 0n]))
}

/** Takes the square root by the complex method, and draws again if that fails. */
function drawTwistPoint(prng: Prng): Point {
  const x: Fp2 = [bigintFrom(prng.bytes(31)), bigintFrom(prng.bytes(31))]
  const [a, b] = minus(product(x, product(x, x)), quotient([P - 3n, 0n], [9n, 1n]))
  const real = power((a + power(a * a + b * b, (P + 1n) / 4n)) * ((P + 1n) / 2n), (P + 1n) / 4n)
  const y: Fp2 = [real, (b * power(2n * real, P - 2n)) % P]
  return String(product(y, y)) === String([a, b]) ? [x, y] : drawTwistPoint(prng)
}

function times(point: Point, scalar: bigint): Point {
  if (scalar === 0n) return undefined
  const half = times(point, scalar >> 1n)
  return plus(plus(half, half), scalar & 1n ? point : undefined)
}

function plus(a: Point, b: Point): Point {
  if (a === undefined || b === undefined) return a ?? b
  const isDoubling = String(a) === String(b)
  if (!isDoubling && String(a[0]) === String(b[0])) return undefined
  const slope = isDoubling
    ? quotient(product([3n, 0n], product(a[0], a[0])), product([2n, 0n], a[1]))
    : quotient(minus(b[1], a[1]), minus(b[0], a[0]))
  const x = minus(minus(product(slope, slope), a[0]), b[0])
  return [x, minus(product(slope, minus(a[0], x)), a[1])]
}

function minus([a, b]: Fp2, [c, d]: Fp2): Fp2 {
  return [(a + P - c) % P, (b + P - d) % P]
}

function product([a, b]: Fp2, [c, d]: Fp2): Fp2 {
  return [(a * c + b * (P - d)) % P, (a * d + b * c) % P]
}

function quotient(dividend: Fp2, [c, d]: Fp2): Fp2 {
  return product(product(dividend, [c, P - d]), [power(c * c + d * d, P - 2n), 0n])
}

function power(base: bigint, exponent: bigint): bigint {
  if (exponent === 0n) return 1n
  const rest = power((base * base) % P, exponent >> 1n)
  return exponent & 1n ? (base * rest) % P : rest
}
