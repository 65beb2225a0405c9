import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import test from 'node:test'
import type { NativeCode } from '#ethereum/revm/module.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { intrinsicGas } from '#ethereum/evm/intrinsic-gas.ts'
import { bigintTo, toHex } from '#base/lib/bytes.ts'
import { withNativeCode } from '#test/support/evm-builds.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import {
  callPrecompile,
  type Case,
  comparePrecompiles,
  readCases,
  vectorFiles,
  IMPLEMENTATIONS,
} from '#test/conformance/runner/precompiles.ts'
import { sized } from '#test/support/size.ts'

const dir = testData('precompiles')
const NOBODY = new Uint8Array(20)
const NATIVE =
  process.platform === 'linux' && process.arch === 'x64' ? {} : { skip: 'the addon is for linux-x64' }
const threads = (): string[] => ('skip' in NATIVE ? [] : readdirSync('/proc/self/task'))
const THREADS_AT_START = threads()

test(
  'every precompile matches the outputs and gas of the public vectors, and fails with geth’s messages',
  needs('precompiles'),
  () => {
    const cases = vectorFiles(dir).flatMap((file) => readCases(dir, file))
    assert.ok(cases.length > 400)
    for (const one of cases) {
      const { name, vector, address, input, world } = one
      const outcome = callPrecompile(one)
      if (name.startsWith('fail-')) {
        assert.equal(outcome.kind === 'halted' && outcome.reason, vector?.ExpectedError, name)
        continue
      }
      assert.ok(outcome.kind === 'returned', name)
      assert.equal(toHex(outcome.output), `0x${vector?.Expected ?? ''}`, name)
      if (vector?.Gas === undefined) continue
      const message = { from: NOBODY, to: bigintTo(BigInt(address), 20), data: input, value: 0n }
      const spec = SPEC[world.rules.fork as keyof typeof SPEC]
      assert.equal(outcome.gasSpent - intrinsicGas(message, spec), BigInt(vector.Gas), name)
    }
  },
)

test(
  'native precompiles give the same outcomes as WebAssembly, for the vectors and for random inputs',
  needs('precompiles'),
  () => {
    const size = { vectors: sized('cheap', 'all'), inputs: sized(500, 100_000) } as const
    comparePrecompiles({ dir, files: vectorFiles(dir), ...size }, (name, verdict) => {
      if (verdict.kind === 'failed') assert.fail(`${name}: ${verdict.reason}`)
    })
  },
)

test('the addon handles each precompile, and secp256k1 handles ecrecover', {
  ...needs('precompiles'),
  ...NATIVE,
}, () => {
  for (const file of vectorFiles(dir).filter((name) => !name.startsWith('fail-'))) {
    const one = readCases(dir, file).find(({ vector }) => vector?.Expected) as Case
    assert.ok(isHandledBy(IMPLEMENTATIONS['addon'], one), file)
    assert.equal(isHandledBy(IMPLEMENTATIONS['secp256k1'], one), one.address === 1, file)
  }
})

// A thread pool persists once started, so this also detects pools from the tests above.
test('no precompile starts a thread pool, which would take CPU from light calls', {
  ...needs('precompiles'),
  ...NATIVE,
}, () => {
  for (const file of ['blsG1MultiExp.json', 'blsG2MultiExp.json', 'pointEvaluation.json'])
    for (const one of readCases(dir, file).slice(0, 5)) callPrecompile(one)
  const started = threads().filter((id) => !THREADS_AT_START.includes(id))
  assert.deepEqual(started, [])
})

/** Corrupts the implementation's output, and checks whether the WebAssembly EVM's output changes. */
function isHandledBy(implementation: NativeCode | undefined, one: Case): boolean {
  assert.ok(implementation !== undefined, 'the native code loads')
  const spoiled: NativeCode = {
    precompile: (...given) => Math.min(implementation.precompile(...given), 4),
  }
  const outcome = withNativeCode(spoiled, () => callPrecompile(one))
  return outcome.kind === 'returned' && outcome.output.length === 0
}
