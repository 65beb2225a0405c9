/**
 * Reads at `latest` while the chain moves. Each response is compared with the archive geth's at the block that the gateway
 * reports. Any error counts as a failure, even one that asks the caller to try again.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { firstDifference } from '#test/conformance/runner/compare.ts'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'
import type { World } from '#test/e2e/geth/attached/world.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, post, rpcCall } from '#test/support/json-rpc.ts'

const FIRST_PAUSE_MS = 30
/** Returns CLZ of 1. The opcode is new in Osaka, so the call fails under the rules of an incomplete config. */
const OSAKA_CODE = '0x60011e5f5260205ff3'

/** Returns the parameters of a read of a holder that no earlier read has named, so that its state is cold. */
type Read = (world: World, index: number, block: unknown) => readonly unknown[]

const READS: readonly (readonly [method: string, params: Read])[] = [
  ['eth_getBalance', (world, i, block) => [world.holder(i), block]],
  [
    'eth_call',
    (world, i, block) => [
      { to: world.token, data: callData('Token', 'balanceOf', [world.holder(i)]) },
      block,
    ],
  ],
  ['eth_getProof', (world, i, block) => [world.token, [world.balanceSlot(world.holder(i))], block]],
  ['eth_getStorageAt', (world, i, block) => [world.token, world.balanceSlot(world.holder(i)), block]],
  ['eth_call', (_world, _i, block) => [{ data: OSAKA_CODE }, block]],
  ['eth_getBlockByNumber', (_world, _i, block) => [block, true]],
  ['eth_getBlockReceipts', (_world, _i, block) => [block]],
]

export interface Reads {
  readonly count: number
  readonly summary: string
}

export class Reader {
  /** A line for each read that failed or differed. */
  readonly #failures: string[] = []
  #count = 0
  #slowestMs = 0
  readonly #gateway: string
  readonly #reference: Pick<AttachedRig, 'world' | 'twin'>
  readonly #reads: typeof READS

  /** @param isOffered whether the node has a method. A cluster need not serve one that it lacks. */
  constructor(
    gateway: string,
    reference: Pick<AttachedRig, 'world' | 'twin'>,
    isOffered: (method: string) => boolean,
  ) {
    this.#gateway = gateway
    this.#reference = reference
    this.#reads = READS.filter(([method]) => isOffered(method))
  }

  /** Reads while the node takes a new head, and with new intensity from then until the gateway serves it. */
  async readThrough(atClient: Promise<unknown>, untilServed: () => Promise<unknown>): Promise<void> {
    const served = atClient.then(untilServed)
    await Promise.all([served, this.#readUntil(atClient), atClient.then(() => this.#readUntil(served))])
  }

  /** Asserts that every read so far was correct, and returns their number with a summary. */
  assertCorrect(): Reads {
    const examples = [...new Set(this.#failures)].slice(0, 10).join('\n')
    assert.ok(
      this.#failures.length === 0,
      `${this.#failures.length} of ${this.#count} reads failed:\n${examples}`,
    )
    return {
      count: this.#count,
      summary: `${this.#count} reads, the slowest in ${this.#slowestMs.toFixed(0)} ms`,
    }
  }

  /**
   * Sends rounds of every kind of read until `event` settles, and one more then. A round does not wait for the
   * previous one, so a read that is held does not keep others out of a reorg. The pauses grow, because otherwise
   * a slow machine would get the most reads.
   */
  async #readUntil(event: Promise<unknown>): Promise<void> {
    const rounds = [this.#round()]
    const settled = Promise.allSettled([event])
    for (let pauseMs = FIRST_PAUSE_MS, isOver = false; !isOver; pauseMs *= 3) {
      isOver = (await Promise.race([settled, sleep(pauseMs, undefined, { ref: false })])) !== undefined
      rounds.push(this.#round())
    }
    await Promise.all([event, ...rounds])
  }

  async #round(): Promise<void> {
    await Promise.all(
      this.#reads.map(async ([method, params]) => {
        const failure = await this.#read(method, params).catch((error: unknown) => String(error))
        if (failure !== undefined) this.#failures.push(`${method}: ${failure}`)
      }),
    )
  }

  async #read(method: string, params: Read): Promise<string | undefined> {
    const { world, twin } = this.#reference
    const i = this.#count++ % world.holders
    const startedMs = performance.now()
    const response = await post(this.#gateway, {
      jsonrpc: '2.0',
      id: 1,
      method,
      params: params(world, i, 'latest'),
    })
    const own = (await response.json()) as JsonRpcResponse
    const [number, hash] = ['number', 'hash'].map((name) => response.headers.get(`x-block-${name}`))
    this.#slowestMs = Math.max(this.#slowestMs, performance.now() - startedMs)
    if (own.error !== undefined) return `at block ${number}: ${JSON.stringify(own.error)}`
    const expected = await rpcCall(twin, method.replace('ByNumber', 'ByHash'), params(world, i, hash))
    const difference = firstDifference(expected, own, { words: 'count' })
    return difference && `at block ${number}: ${difference}`
  }
}
