/**
 * Estimates which methods and contracts users ask for. It reads the start of a few hundred requests between two takes,
 * however many come. Each other request costs one subtraction.
 */
import type { Random } from '#io/random.ts'
import { METHODS } from '#rpc/method-table.ts'

/** After this many samples the distance between two doubles. */
const SAMPLES_PER_STRIDE = 64
const READ_BYTES_MAX = 1_024
const TOPIC = /"method"\s*:\s*"(\w{1,64})"|"(?:to|address)"[\s:[]*"(0x[\da-fA-F]{40})"/g

export type Counts = Record<'methods' | 'contracts', Map<string, number>>

export class Topics {
  readonly #random: Pick<Random, 'unit'>
  readonly #decoder = new TextDecoder()
  #counts: Counts = { methods: new Map(), contracts: new Map() }
  #samples = 0
  /** How many requests the next sample stands for, and how many remain until it. At 0 nothing is sampled. */
  #stride = 0
  #left = 0

  constructor(random: Pick<Random, 'unit'>) {
    this.#random = random
  }

  see(body: Uint8Array): void {
    if (this.#left > 0 && --this.#left === 0) this.#sample(body)
  }

  /** The counts since the last take. Counting begins with the first take. */
  take(): Counts {
    const counts = this.#counts
    this.#counts = { methods: new Map(), contracts: new Map() }
    this.#samples = 0
    this.#left = this.#stride = 1
    return counts
  }

  #sample(body: Uint8Array): void {
    const count = (all: Map<string, number>, name: string) =>
      all.set(name, (all.get(name) ?? 0) + this.#stride)
    for (const [, method = '', contract] of this.#decoder
      .decode(body.subarray(0, READ_BYTES_MAX))
      .matchAll(TOPIC)) {
      if (contract !== undefined) count(this.#counts.contracts, contract.toLowerCase())
      else count(this.#counts.methods, Object.hasOwn(METHODS, method) ? method : 'other')
    }
    // A fixed distance would always hit the same request of a client's loop.
    const most = 2 ** Math.floor(++this.#samples / SAMPLES_PER_STRIDE)
    this.#left = this.#stride = 1 + Math.floor(this.#random.unit() * most)
  }
}
