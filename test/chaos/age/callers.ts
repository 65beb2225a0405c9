/** The callers of the age test: subscribers that stay, others that come and go, a filter, and reads that geth confirms. */
import { once } from 'node:events'
import { isDeepStrictEqual } from 'node:util'
import { keccak256 } from 'viem'
import { WebSocket } from 'ws'
import type { Prng } from '#base/lib/prng.ts'
import { holder, TOKEN } from '#test/chaos/hosts/chain.ts'
import { type Log, LogChecker } from '#test/chaos/soak/log-checker.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { type Block, HOLDERS, type SmallChain } from './chain.ts'

/** No reorg is as deep, and the served head is never as far behind. */
const SETTLED_BLOCKS = 24
const SERVED_MS = 60_000

export class Callers {
  readonly counts = { requests: 0, compared: 0, logs: 0, connections: 0 }
  readonly #url: string
  readonly #chain: SmallChain
  readonly #prng: Prng
  readonly #logs = new LogChecker()
  readonly #sockets = new Set<WebSocket>()
  readonly #violations: string[] = []
  #served = 0
  #filter: unknown
  #visitor: WebSocket | undefined

  constructor(url: string, chain: SmallChain, prng: Prng) {
    this.#url = url
    this.#chain = chain
    this.#prng = prng
  }

  async start(): Promise<void> {
    this.#served = Number(await result(this.#url, 'eth_blockNumber'))
    this.#filter = await result(this.#url, 'eth_newFilter', [{ address: TOKEN }])
    await this.#subscribe<{ number: string }>(['newHeads'], ({ number }) => (this.#served = Number(number)))
    await this.#subscribe<Log>(['logs', { address: TOKEN }], (log) => {
      this.counts.logs++
      this.#logs.take(log)
    })
  }

  async waitForHead(number: number): Promise<void> {
    await waitFor(`block ${number} to be served`, SERVED_MS, () => this.#served >= number || undefined)
  }

  /** Sends one request of the mix. */
  async request(): Promise<void> {
    const prng = this.#prng
    const { number, hash, payload } = this.#chain.blocks.at(-SETTLED_BLOCKS - prng.between(0, 8)) as Block
    const [raw] = payload.transactions
    const read = { to: TOKEN, data: callData('Token', 'balanceOf', [holder(prng.between(0, HOLDERS))]) }
    const [method, params, isSettled] = prng.pick<readonly [string, readonly unknown[], boolean]>([
      ['eth_call', [read, 'latest'], false],
      ['eth_call', [read, toHex(number)], true],
      ['eth_estimateGas', [read], false],
      ['eth_feeHistory', ['0x4', 'latest', [50]], false],
      ['eth_getBlockByNumber', ['latest', true], false],
      ['eth_getBlockReceipts', [hash], true],
      ['eth_getFilterChanges', [this.#filter], false],
      ['eth_getLogs', [{ address: TOKEN, fromBlock: toHex(number) }], false],
      raw === undefined ? ['eth_gasPrice', [], false] : ['eth_getTransactionReceipt', [keccak256(raw)], true],
      ['debug_traceBlockByHash', [hash, { tracer: 'callTracer' }], false],
    ])

    this.counts.requests++
    try {
      const ours = await result(this.#url, method, params)
      if (!isSettled) return

      this.counts.compared++
      if (!isDeepStrictEqual(ours, await this.#chain.node.rpc(method, ...params)))
        this.#violations.push(`${method} differs from geth at block ${number}`)
    } catch (error) {
      this.#violations.push(`at block ${this.#chain.head.number}: ${String(error)}`)
    }
  }

  /** Drops a subscriber's connection without a word, and connects one with a filter that nobody has had. */
  async replaceVisitor(): Promise<void> {
    if (this.#visitor !== undefined) this.#drop(this.#visitor)
    this.#visitor = await this.#subscribe(['logs', { topics: [null, this.#chain.head.hash] }], () => {})
  }

  /** Returns the violations since the last call. */
  collect(): string[] {
    const logs = this.#logs.check(this.#chain.blocks, SETTLED_BLOCKS)
    return [...this.#violations.splice(0), ...logs.map((text) => `the subscriber to logs ${text}`)]
  }

  stop(): void {
    for (const socket of this.#sockets) this.#drop(socket)
  }

  async #subscribe<T>(params: readonly unknown[], onEvent: (event: T) => void): Promise<WebSocket> {
    const socket = new WebSocket(this.#url.replace(/^http/, 'ws'))
    this.#sockets.add(socket)
    this.counts.connections++
    socket.on('close', (code) => {
      if (this.#sockets.has(socket)) this.#violations.push(`a WebSocket was closed with code ${code}`)
    })
    socket.on('message', (data: Buffer) => {
      const { params, error } = JSON.parse(data.toString())
      if (error !== undefined) this.#violations.push(`a subscription was rejected: ${error.message}`)
      if (params !== undefined) onEvent(params.result)
    })

    await once(socket, 'open')
    socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params }))
    await once(socket, 'message')
    return socket
  }

  #drop(socket: WebSocket): void {
    this.#sockets.delete(socket)
    socket.terminate()
  }
}
