/**
 * The calls of the upgrade scenario on a chain without rules: the long-tail model's calls and estimates, fills and
 * traces. No request is retried, and each response is compared with an archive node's.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { Hex } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { type Bytecode, loadBytecode } from '#test/bench/long-tail/bytecode.ts'
import { allocOf } from '#test/bench/long-tail/genesis.ts'
import { createModel, type Draw, wallet, WALLETS } from '#test/bench/long-tail/model.ts'
import { requestOf } from '#test/bench/long-tail/requests.ts'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { type Alloc, toHex } from '#test/e2e/geth/devnet.ts'
import { callData, Wallet } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, result, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

/** A small state, because five replicas and a master copy it. Nearly every balance that is read is still a new key. */
const SIZE = { tokens: 1_000, pools: 200, wallets: 2_000 }
const CALLERS = 4
const PAUSE_MS = scaled(50)
const WAIT_MS = 60_000
/** How many calls each replica must serve to show that portable calls are in use. */
const PORTABLE_CALLS_MIN = 5
/** How far the served head may be behind the chain, for a response that does not name its block. */
const LAG_BLOCKS_MAX = 16
/** geth ends its search within 1.5 % of the lowest gas limit. */
const ESTIMATE_TOLERANCE = 0.016
const SHOWN_CHARACTERS_MAX = 300
const PAYER = new Wallet('payer').address

interface Request {
  readonly method: string
  readonly paramsAt: (block: string) => readonly unknown[]
}

/** The model's accounts, for the genesis, and the code that its requests carry. */
export interface Contracts {
  readonly alloc: Alloc
  readonly bytecode: Bytecode
}

/** Returns the model's accounts at the scenario's size. */
export async function loadContracts(): Promise<Contracts> {
  const bytecode = await loadBytecode()
  const alloc = allocOf(SIZE, bytecode)
  for (let rank = SIZE.wallets; rank < WALLETS; rank++) delete alloc[wallet(rank)]
  return { alloc, bytecode }
}

/** Sends requests from its construction until `stop`. */
export class CallTraffic {
  readonly #url: string
  readonly #rig: AttachedRig
  readonly #bytecode: Bytecode
  readonly #onFailed: (reason: string) => void
  readonly #draw: () => Draw
  readonly #callers: Promise<unknown>
  /** The number of correct responses, by method. */
  readonly #correct = new Map<string, number>()
  /** The number of correct portable calls, by the replica that has served them. */
  readonly #portable = new Map<string, number>()
  /** The block of the latest response that has named one. */
  #servedBlock: Hex | undefined
  #turn = 0
  #isOver = false

  constructor(
    url: string,
    deps: { rig: AttachedRig; bytecode: Bytecode; seed: number; onFailed: (reason: string) => void },
  ) {
    this.#url = url
    this.#rig = deps.rig
    this.#bytecode = deps.bytecode
    this.#onFailed = deps.onFailed
    this.#draw = createModel(SIZE, String(deps.seed))
    this.#callers = Promise.all(Array.from({ length: CALLERS }, () => this.#keepSending()))
  }

  /** Waits until each of the replicas has served further portable calls. @throws if one of them does not */
  async untilServedBy(...replicas: readonly string[]): Promise<void> {
    this.#portable.clear()
    for (const id of replicas) {
      const hasServed = () => (this.#portable.get(id) ?? 0) >= PORTABLE_CALLS_MIN || undefined
      await waitFor(`portable calls from ${id}`, WAIT_MS, hasServed)
    }
  }

  /** Stops the callers, and returns the number of correct responses by method. */
  async stop(): Promise<Record<string, number>> {
    this.#isOver = true
    await this.#callers
    return Object.fromEntries(this.#correct)
  }

  async #keepSending(): Promise<void> {
    for (; !this.#isOver; await sleep(PAUSE_MS))
      await this.#sendNext().catch((error) => this.#onFailed(messageOf(error)))
  }

  /** @throws if the request fails, or its response differs from the node's */
  async #sendNext(): Promise<void> {
    const request = await this.#nextRequest()
    const { method } = request
    const text = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: request.paramsAt('latest') })
    const { headers, body } = await postRaw(this.#url, text, {
      headers: { 'x-drover-explain': '1' },
      signal: AbortSignal.timeout(scaled(WAIT_MS)),
    })

    const route = String(headers['x-drover-explain'])
    const block = headers['x-block-hash'] as Hex | undefined
    const problem = await this.#problemWith(request, body.toString(), block)
    if (problem !== undefined) throw new Error(`${excerpt(text)} got ${excerpt(body)}, ${problem} (${route})`)

    this.#servedBlock = block ?? this.#servedBlock
    increment(this.#correct, method)

    // Credit a replica only if the call went to no other, because the route does not say which one has responded.
    const [replica, ...others] = Array.from(route.matchAll(/sent to (\w+)/g), (match) => match[1])
    const isPortable = method === 'eth_call' && route.includes('portable call')
    if (isPortable && replica !== undefined && others.length === 0) increment(this.#portable, replica)
  }

  /** Draws a request. The traces are those that every release sends to the node without `unboundedCalls`. */
  async #nextRequest(): Promise<Request> {
    const drawn = this.#draw()
    const draw = { ...drawn, owner: drawn.owner % SIZE.wallets }
    const transaction = requestOf({ ...draw, kind: 'estimate', hasFrom: true }, this.#bytecode).call

    switch (this.#turn++ % 16) {
      case 0:
        return { method: 'eth_estimateGas', paramsAt: (block) => [transaction, block] }
      case 2:
        return { method: 'eth_fillTransaction', paramsAt: () => [transaction] }
      case 4: {
        // Limit the gas, because that is what bounds this tracer's output.
        const call = { ...transaction, gas: toHex(1_000_000) }
        return { method: 'debug_traceCall', paramsAt: (block) => [call, block, { tracer: '4byteTracer' }] }
      }
      case 6:
        return (await this.#traceOfServedBlock(draw.variant)) ?? this.#nextRequest()
      case 8:
      case 10:
      case 12: {
        // Read a balance that changes in every block, unlike those of the model. Repeat it often, because release
        // 0.3.0 serves a call only after the node has confirmed its contract, and the model rarely repeats one.
        const call = { to: this.#rig.world.token, data: callData('Token', 'balanceOf', [PAYER]) }
        return { method: 'eth_call', paramsAt: (block) => [call, block] }
      }
      default: {
        const kind = this.#turn % 16 === 0 ? 'overrides' : draw.kind
        const hasFrom = draw.hasFrom || kind === 'overrides'
        const { method, call, overrides } = requestOf({ ...draw, kind, hasFrom }, this.#bytecode)
        return { method, paramsAt: (block) => (overrides ? [call, block, overrides] : [call, block]) }
      }
    }
  }

  /** Returns a trace of the latest served block or of its last transaction, or undefined before the first response. */
  async #traceOfServedBlock(variant: number): Promise<Request | undefined> {
    const hash = this.#servedBlock
    if (hash === undefined) return undefined

    const options = { tracer: 'callTracer' }
    if (variant % 4 === 0) return { method: 'debug_traceBlockByHash', paramsAt: () => [hash, options] }

    const block = (await result(this.#rig.twin, 'eth_getBlockByHash', [hash, false])) as {
      transactions: Hex[]
    }
    return { method: 'debug_traceTransaction', paramsAt: () => [block.transactions.at(-1), options] }
  }

  /** Compares a response with the node's at its block. One that the node has served names none, so any recent one will do. */
  async #problemWith(request: Request, body: string, block: Hex | undefined): Promise<string | undefined> {
    if (!body.startsWith('{')) return 'which is not JSON-RPC'

    const actual: JsonRpcResponse = JSON.parse(body)
    if (actual.error !== undefined && actual.error.code !== CODE.reverted) return 'which is an error'

    const { method, paramsAt } = request
    const { twin, network } = this.#rig
    const recent = network.chain.slice(-LAG_BLOCKS_MAX).map(({ hash }) => hash)

    let expected: JsonRpcResponse | undefined
    for (const hash of block === undefined ? recent.reverse() : [block]) {
      expected = await rpcCall(twin, method, paramsAt(hash))
      if (agrees(method, actual, expected)) return undefined
    }
    return `but the node has ${excerpt(JSON.stringify(expected))}`
  }
}

function agrees(method: string, actual: JsonRpcResponse, expected: JsonRpcResponse): boolean {
  if (actual.error !== undefined || expected.error !== undefined)
    return isDeepStrictEqual(actual.error, expected.error)
  if (method === 'eth_estimateGas') return isCloseEstimate(actual.result, expected.result)
  if (method !== 'eth_fillTransaction') return isDeepStrictEqual(actual.result, expected.result)

  // Leave out the fees, because the node derives them from its own head, which may be a later one.
  const ours = (actual.result as { tx: Record<string, unknown> }).tx
  const theirs = (expected.result as { tx: Record<string, unknown> }).tx
  const fields = ['type', 'chainId', 'nonce', 'to', 'value', 'input']
  return fields.every((name) => ours[name] === theirs[name]) && isCloseEstimate(ours['gas'], theirs['gas'])
}

function isCloseEstimate(actual: unknown, expected: unknown): boolean {
  return Math.abs(Number(actual) / Number(expected) - 1) <= ESTIMATE_TOLERANCE
}

function increment(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1)
}

function excerpt(text: string | Buffer): string {
  return text.toString().slice(0, SHOWN_CHARACTERS_MAX)
}
