/**
 * The callers of one endpoint during one fault: readers under the history checker, reads that no cache or replica can
 * answer, wallets and subscribers. They time out after 10 s, retry once after a broken connection, resume their
 * subscriptions, and treat `already known` as sent.
 */
import { randomBytes, randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import { type Chain, holder, HOLDERS, holding, TOKEN, transactionsOf } from '#test/chaos/hosts/chain.ts'
import type { Log } from '#test/chaos/soak/log-checker.ts'
import type { Entry } from '#test/consistency/checker.ts'
import { Clients } from '#test/consistency/clients.ts'
import { type ClientTransport, overHttp } from '#test/consistency/transports.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import { callData, type Wallet } from '#test/e2e/geth/wallet.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import { EventChecker } from './event-checker.ts'
import type { Failure } from './judge.ts'

export const TIMEOUT_MS = 10_000
const PAUSE_MS = 500
const SUBSCRIBERS = 3
/** HAProxy has no server. It reports a connection that broke behind it with 502 instead. */
const UNAVAILABLE = 503

export interface Endpoint {
  readonly url: string
  readonly webSocketUrl: string
  /** Nodes have no cursors, and behind a load balancer no usable filters. */
  readonly isDrover: boolean
  readonly wallets: readonly Wallet[]
}

type Call = <T>(method: string, ...params: unknown[]) => Promise<T>

/** Ends a caller's turn. The failure has been recorded. */
class TurnFailed extends Error {}

export class Callers {
  readonly failures: Failure[] = []
  readonly history: Entry[] = []
  readonly counts = { requests: 0, receipts: 0 }
  readonly #endpoint: Endpoint
  readonly #chain: Chain
  readonly #readers: Clients
  readonly #events = new Map<string, EventChecker>()
  /** When each caller began its last successful turn. For a subscriber, when its last head was built. */
  readonly #servedMs = new Map<string, number>()
  readonly #tasks: Promise<void>[] = []
  readonly #over = new AbortController()

  constructor(endpoint: Endpoint, chain: Chain, readers: number) {
    this.#endpoint = endpoint
    this.#chain = chain
    this.#readers = this.#startReaders(readers)
    this.#repeat('state reader', (call) => this.#readState(call))
    this.#repeat('pool reader', (call) => this.#readPool(call))
    for (const [i, wallet] of endpoint.wallets.entries()) this.#startWallet(`wallet ${i}`, wallet)
    for (let i = 0; i < SUBSCRIBERS; i++) this.#tasks.push(this.#subscribe(`subscriber ${i}`))
    if (endpoint.isDrover) this.#startFilter()
  }

  get isSubscribed(): boolean {
    return [...this.#events.values()].every(({ sinceMs }) => sinceMs < Infinity)
  }

  /** Lists the callers that have not completed a turn that began after `sinceMs`. */
  waitingSince(sinceMs: number): string[] {
    return [...this.#servedMs].flatMap(([name, atMs]) => (atMs < sinceMs ? name : []))
  }

  hasFailedSince(sinceMs: number): boolean {
    return this.failures.some(({ kind, toMs }) => kind !== 'wrong' && toMs >= sinceMs)
  }

  /** Waits until the subscribers and the filter have the events of all blocks so far, and records those that differ. */
  async checkEvents(wasHead: (hash: Hex) => boolean): Promise<void> {
    const { height, blocks, network } = this.#chain
    const differences = (): string[] =>
      [...this.#events].flatMap(([name, events]) =>
        events
          .compare({ blocks, height, builtAtMs: network.builtAtMs, wasHead })
          .map((text) => `${name} ${text}`),
      )
    const fromMs = performance.now()
    while (differences().length > 0 && performance.now() < fromMs + TIMEOUT_MS) await sleep(50)
    for (const text of differences()) this.#fail('wrong', text)
  }

  async stop(): Promise<void> {
    if (this.#isOver) return
    this.#over.abort()
    const [{ violations }] = await Promise.all([this.#readers.stop(), ...this.#tasks])
    for (const text of violations) this.#fail('wrong', text)
  }

  get #isOver(): boolean {
    return this.#over.signal.aborted
  }

  #fail(kind: Failure['kind'], text: string, fromMs = performance.now()): TurnFailed {
    this.failures.push({ kind, text: text.slice(0, 400), fromMs, toMs: performance.now() })
    return new TurnFailed()
  }

  /** Adds the timeout and the retry to a transport, and records each request that gets no JSON. */
  #withPolicy(transport: ClientTransport): ClientTransport {
    const send = async (body: string): Promise<unknown> => {
      const fromMs = performance.now()
      let isLate = false
      const timer = setTimeout(() => {
        isLate = true
        transport.close()
      }, TIMEOUT_MS)
      this.counts.requests++
      let response = await transport.send(body)
      if (response === undefined && !isLate && transport.status?.() !== UNAVAILABLE)
        response = await transport.send(body)
      clearTimeout(timer)
      if (response !== undefined) return response
      const reason = isLate ? 'no response' : (transport.status?.() ?? 'the connection broke twice')
      this.#fail(isLate ? 'timeout' : 'error', `${/"method":"(\w+)/.exec(body)?.[1]}: ${reason}`, fromMs)
      return undefined
    }
    return { send, close: () => transport.close() }
  }

  #startReaders(clients: number): Clients {
    const sentMs = new Map<number, number>()
    return new Clients({
      urls: [this.#endpoint.url],
      webSocketUrls: [this.#endpoint.webSocketUrl],
      reference: this.#chain.network.builder.http,
      account: CHANGING_ACCOUNT,
      clients,
      pauseMs: PAUSE_MS,
      wrap: (transport) => this.#withPolicy(transport),
      record: (entry) => {
        this.history.push(entry)
        if (entry.kind === 'sent') sentMs.set(entry.client, performance.now())
        if (entry.kind === 'answered')
          this.#servedMs.set(`reader ${entry.client}`, sentMs.get(entry.client) as number)
        // The transport has recorded the failures without JSON.
        if (entry.kind === 'failed' && /^[[{]/.test(entry.reason ?? ''))
          this.#fail('error', `read: ${entry.reason}`, sentMs.get(entry.client))
      },
    })
  }

  /** Starts a caller that takes one turn after another. */
  #repeat(name: string, turn: (call: Call) => Promise<void>): void {
    const transport = this.#withPolicy(overHttp([this.#endpoint.url], 0))
    const call: Call = async <T>(method: string, ...params: unknown[]) => {
      const fromMs = performance.now()
      const response = await transport.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
      if (response === undefined) throw new TurnFailed()
      const { result, error } = response as JsonRpcResponse
      if (error === undefined || this.#isSent(error.message, params[0] as Hex)) return result as T
      throw this.#fail('error', `${method}: ${JSON.stringify(error)}`, fromMs)
    }
    const run = async (): Promise<void> => {
      for (; !this.#isOver; await sleep(PAUSE_MS)) {
        const fromMs = performance.now()
        try {
          await turn(call)
          this.#servedMs.set(name, fromMs)
        } catch (error) {
          if (!(error instanceof TurnFailed)) throw error
        }
      }
      transport.close()
    }
    this.#servedMs.set(name, 0)
    this.#tasks.push(run())
  }

  /** Returns true for the errors that a transaction gets when it is sent again. */
  #isSent(message: string, raw: Hex): boolean {
    return (
      message === 'already known' ||
      (message.startsWith('nonce too low') && this.#chain.included.has(keccak256(raw)))
    )
  }

  async #readState(call: Call): Promise<void> {
    const i = randomInt(HOLDERS)
    const balance = await call<Hex>('eth_getBalance', holder(i), 'latest')
    if (balance !== holding(i)) throw this.#fail('wrong', `${holder(i)} has the balance ${balance}`)
  }

  async #readPool(call: Call): Promise<void> {
    const latest = Number(await call('eth_blockNumber'))
    const pending = await call<{ number: Hex } | null>('eth_getBlockByNumber', 'pending', false)
    if (!(Number(pending?.number) >= latest))
      throw this.#fail('wrong', `the pending block is ${Number(pending?.number)} after block ${latest}`)
    await call('eth_getTransactionByHash', `0x${randomBytes(32).toString('hex')}`)
    await sleep(PAUSE_MS)
  }

  /** Each transaction mints one token for its sender. It depends only on its nonce, so a repeat replaces nothing. */
  #startWallet(name: string, wallet: Wallet): void {
    const { address } = wallet
    let confirmed = 0
    this.#repeat(name, async (call) => {
      const nonce = Number(await call('eth_getTransactionCount', address, 'pending'))
      if (!(nonce >= confirmed && nonce <= wallet.nonce))
        throw this.#fail(
          'wrong',
          `pending nonce ${nonce}, with ${wallet.nonce} sent and ${confirmed} confirmed`,
        )
      wallet.nonce = Math.max(wallet.nonce, nonce + 1)
      const raw = await wallet.call('Token', TOKEN, 'mint', [address, 1n], { nonce })
      await call('eth_sendRawTransaction', raw)
      if (!(await this.#waitForReceipt(call, raw))) return
      confirmed = nonce + 1
      this.counts.receipts++
      const data = callData('Token', 'balanceOf', [address])
      const tokens = Number(await call('eth_call', { to: TOKEN, data }, 'latest'))
      if (!(tokens >= confirmed && tokens <= wallet.nonce))
        throw this.#fail('wrong', `${tokens} tokens after the receipt for token ${confirmed}`)
    })
  }

  /** The timeout applies to the inclusion, and again to the receipt. Returns false if the callers stop first. */
  async #waitForReceipt(call: Call, raw: Hex): Promise<boolean> {
    const hash = keccak256(raw)
    const sentMs = performance.now()
    let includedMs: number | undefined
    while (performance.now() < (includedMs ?? sentMs) + TIMEOUT_MS) {
      await sleep(PAUSE_MS)
      if (this.#isOver) return false
      if (this.#chain.included.has(hash)) includedMs ??= performance.now()
      const receipt = await call<{ blockHash: Hex } | null>('eth_getTransactionReceipt', hash)
      if (receipt === null) continue
      const block = this.#chain.network.blocks.get(receipt.blockHash)
      if (block !== undefined && transactionsOf(block).includes(raw)) return true
      throw this.#fail('wrong', `${hash} is not in block ${receipt.blockHash}, which its receipt names`)
    }
    throw this.#fail('timeout', `${includedMs ? 'no receipt' : 'accepted but not included'}: ${hash}`, sentMs)
  }

  #startFilter(): void {
    const events = new EventChecker('filter')
    let id: string | undefined
    this.#events.set('the filter', events)
    this.#repeat('filter', async (call) => {
      id ??= await call<string>('eth_newFilter', { address: TOKEN })
      events.begin(performance.now())
      try {
        for (const log of await call<Log[]>('eth_getFilterChanges', id)) events.takeLog(log)
      } catch (error) {
        // The loss has been recorded as a failure, and a caller would go on with a new filter.
        if (this.failures.at(-1)?.text.includes('filter not found')) {
          id = undefined
          events.reset()
        }
        throw error
      }
    })
  }

  async #subscribe(name: string): Promise<void> {
    const events = new EventChecker('subscriber')
    const cursors: (string | true)[] = [true, true]
    let socket: WebSocket | undefined
    let closed = Promise.withResolvers<void>()
    const silence = setInterval(() => {
      this.#fail('timeout', 'newHeads: no notification', performance.now() - TIMEOUT_MS)
      closed.resolve()
    }, TIMEOUT_MS)
    this.#over.signal.addEventListener('abort', () => closed.resolve())
    this.#events.set(name, events)
    this.#servedMs.set(name, 0)
    for (; !this.#isOver; await sleep(PAUSE_MS)) {
      const ids = new Map<string, number>()
      const fromMs = performance.now()
      closed = Promise.withResolvers()
      socket = new WebSocket(this.#endpoint.webSocketUrl)
      socket.onclose = () => closed.resolve()
      socket.onopen = () => {
        for (const [id, params] of this.#subscriptions(cursors).entries())
          socket?.send(JSON.stringify({ jsonrpc: '2.0', id, method: 'eth_subscribe', params }))
      }
      socket.onmessage = ({ data }) => {
        const { id, result, error, params } = JSON.parse(String(data))
        if (error !== undefined) {
          this.#fail('error', `eth_subscribe: ${JSON.stringify(error)}`, fromMs)
          return closed.resolve()
        }
        if (params === undefined) return void ids.set(result, id)
        cursors[ids.get(params.subscription) as number] = params.cursor
        if (!cursors.includes(true)) events.begin(performance.now())
        if (params.result === undefined) return
        if ('logIndex' in params.result) return events.takeLog(params.result)
        events.takeHead(params.result.hash)
        silence.refresh()
        this.#servedMs.set(name, this.#chain.network.builtAtMs.get(params.result.hash) ?? 0)
      }
      await closed.promise
      socket.onopen = socket.onmessage = socket.onclose = null
      socket.close()
    }
    clearInterval(silence)
  }

  #subscriptions([heads, logs]: readonly (string | true)[]): unknown[][] {
    if (!this.#endpoint.isDrover) return [['newHeads'], ['logs', { address: TOKEN }]]
    return [
      ['newHeads', { cursor: heads }],
      ['logs', { address: TOKEN, cursor: logs }],
    ]
  }
}
