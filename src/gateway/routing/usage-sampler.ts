/**
 * Estimates by sampling which methods and contracts callers request. Between two calls of `take` it reads the
 * start of a few hundred requests, however many arrive. Every other request costs one subtraction.
 */
import type { Random } from '#base/io/random.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'

/** The sampling interval doubles after this many samples. */
const SAMPLES_PER_STRIDE = 64
const READ_BYTES_MAX = 1_024
/** Matches the name of a method, or the address of a contract. */
const TOPIC = /"method"\s*:\s*"(\w{1,64})"|"(?:to|address)"[\s:[]*"(0x[\da-fA-F]{40})"/g

export type UsageCounts = Record<'methods' | 'contracts', Map<string, number>>

export class UsageSampler {
  readonly #random: Pick<Random, 'unit'>
  readonly #decoder = new TextDecoder()
  #counts: UsageCounts = { methods: new Map(), contracts: new Map() }
  #samples = 0
  /**
   * How many requests the next sample represents, and how many remain until it is taken. Both are 0 until the
   * first call of `take`, so nothing is sampled before it.
   */
  #stride = 0
  #left = 0

  constructor(random: Pick<Random, 'unit'>) {
    this.#random = random
  }

  observe(body: Uint8Array): void {
    if (this.#left === 0) return

    this.#left--
    if (this.#left === 0) this.#sample(body)
  }

  /** Returns the counts since the last call and resets them. Sampling starts with the first call. */
  take(): UsageCounts {
    const counts = this.#counts
    this.#counts = { methods: new Map(), contracts: new Map() }
    this.#samples = 0
    this.#stride = 1
    this.#left = 1
    return counts
  }

  #sample(body: Uint8Array): void {
    const count = (all: Map<string, number>, name: string) =>
      all.set(name, (all.get(name) ?? 0) + this.#stride)
    const start = this.#decoder.decode(body.subarray(0, READ_BYTES_MAX))
    for (const [, method = '', contract] of start.matchAll(TOPIC)) {
      if (contract !== undefined) count(this.#counts.contracts, contract.toLowerCase())
      else count(this.#counts.methods, Object.hasOwn(METHODS, method) ? method : 'other')
    }

    // Randomize the interval, because a fixed one would always hit the same request in a caller's loop.
    this.#samples++
    const strideMax = 2 ** Math.floor(this.#samples / SAMPLES_PER_STRIDE)
    this.#stride = 1 + Math.floor(this.#random.unit() * strideMax)
    this.#left = this.#stride
  }
}
