/**
 * Runs random programs with and without superblocks, and compares their whole outcomes: output, logs, gas, the context of a
 * halt and the guard's findings. A seed determines the fork, the guard, the contracts and their calls.
 */
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { address, createWorld, type World } from '#ethereum/evm/testing/world.ts'
import type { EvmEnvironment, EvmOutcome, EvmTransaction } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, concatBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { randomProgram, randomWord } from './random-program.ts'
import { createTestEvm } from './superblocks.ts'

const OLD_FORKS = [
  'homestead',
  'spuriousDragon',
  'byzantium',
  'petersburg',
  'istanbul',
  'london',
  'shanghai',
] as const
const NEW_FORKS = ['cancun', 'prague', 'osaka', 'osaka', 'amsterdam', 'amsterdam'] as const
const SENDER = 1
const CONTRACTS = [2, 3, 4] as const
/** The contracts, SHA-256, which makes the EVM poll its host, and the identity. */
const CALLEES = [...CONTRACTS.map((n) => toHex(address(n))), '0x02', '0x04'] as const
const GAS = 400_000n
const INPUTS = 4
/** So small that the cache is often cleared while a superblock runs or a call is suspended. */
const SMALL_CACHE_BYTES = 48 * 1024

/** Compares runs on the build that is installed when it is created. */
export class SuperblockFuzzer {
  /** How often each kind of outcome, each reason and a suspension have occurred. */
  readonly seen = new Map<string, number>()
  readonly #plain = createTestEvm('never')
  readonly #forced = createTestEvm('always')
  /** These are suspended at every poll. */
  readonly #sliced = [createTestEvm('hot'), createTestEvm('always', SMALL_CACHE_BYTES)]
  readonly #worlds = [...OLD_FORKS, ...NEW_FORKS].map((fork) =>
    createWorld({ [SENDER]: { balance: 10n ** 18n }, [CONTRACTS[0]]: { storage: { 0: 1n, 32: 7n } } }, fork),
  )

  /** Runs the calls of one seed. @throws AssertionError if any outcome differs */
  run(seed: string): void {
    const prng = createPrng(seed)
    const index = prng.between(0, this.#worlds.length - 1)
    const world = this.#worlds[index] as World
    deploy(world, prng, index < OLD_FORKS.length ? prng.pick([0, 0.05]) : 1)

    const environment = randomEnvironment(world, prng)
    for (const evm of [this.#plain, this.#forced, ...this.#sliced]) evm.bind(world.view, environment)

    for (let i = 0; i < INPUTS; i++) {
      const call = randomCall(prng)
      const outcome = this.#compare(call, seed)
      if (!('gasSpent' in outcome)) continue

      // Run out of gas near the start, near the end, and anywhere.
      const spent = Number(outcome.gasSpent)
      const limits = [prng.between(22_000, 34_000), spent - prng.between(0, 300), prng.between(22_000, spent)]
      for (const gas of limits) this.#compare({ ...call, gas: BigInt(gas) }, seed)
    }
  }

  #compare(call: EvmTransaction, seed: string): EvmOutcome {
    const expected = this.#plain.call(call)
    this.#count('reason' in expected ? `${expected.kind} ${expected.reason.match(/^\w+/)}` : expected.kind)
    if ('usage' in expected) this.#count('guarded')

    const outcomes = [this.#forced.call(call)]
    for (const evm of this.#sliced) {
      const steps = evm.callInSteps(call, () => true)
      let step = steps.next()
      for (; step.done !== true; step = steps.next()) this.#count('suspended')
      outcomes.push(step.value)
    }

    for (const [i, outcome] of outcomes.entries())
      if (!isDeepStrictEqual(outcome, expected))
        assert.deepEqual(
          { seed, evm: i, gas: call.gas, ...outcome },
          { seed, evm: i, gas: call.gas, ...expected },
        )
    return expected
  }

  #count(what: string): void {
    this.seen.set(what, (this.seen.get(what) ?? 0) + 1)
  }
}

function deploy({ view }: World, prng: Prng, laterShare: number): void {
  view.codes.clear()
  for (const n of CONTRACTS) {
    const program = randomProgram(prng, { callees: CALLEES, laterShare })
    // Cut some programs short, so that they run into their end, possibly within a PUSH.
    const code = prng.chance(0.03) ? program.slice(0, prng.between(1, program.length)) : program

    const codeHash = keccak256(code)
    view.accounts.set(toHex(address(n)), { nonce: 1n, balance: 3n, codeHash })
    view.codes.set(toHex(codeHash), code)
  }
}

/** A third of the environments have the guard, and some of those have opcodes that are not confirmed. */
function randomEnvironment({ header, rules }: World, prng: Prng): EvmEnvironment {
  const environment = environmentOf(header, rules, 'call')
  if (prng.chance(2 / 3)) return environment

  const confirmedOpcodes = new Uint8Array(32).fill(0xff)
  if (prng.chance(0.3)) confirmedOpcodes[prng.between(0, 20)] = 0xff ^ (1 << prng.between(0, 7))
  return { ...environment, confirmedOpcodes }
}

function randomCall(prng: Prng): EvmTransaction {
  const words = Array.from({ length: 19 }, () => bigintTo(randomWord(prng), 32))
  const data = concatBytes(...words).subarray(0, prng.pick([608, 608, prng.between(0, 608)]))
  const to = address(prng.pick(CONTRACTS))
  return {
    type: 0,
    from: address(SENDER),
    to,
    gas: GAS,
    gasPrice: 0n,
    value: prng.pick([0n, 5n]),
    nonce: 0n,
    data,
  }
}
