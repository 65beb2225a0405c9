/**
 * The callers of all gateways, for the whole life of a cluster. They keep to one URL each and never retry. Each gateway
 * has four clients of the history checker, reads that no cache can answer, a `newHeads` subscriber, a transaction in
 * each block, and a health check. The last four run at a steady rate, however slow the responses are.
 */
import { Agent, get } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import { messageOf } from '#base/lib/fault.ts'
import type { Entry, Verdict } from '#test/consistency/checker.ts'
import { Clients, usesWebSocket } from '#test/consistency/clients.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { Wallet } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { waitFor } from '#test/support/wait.ts'
import { BLOCK_MS, type Chain, holder, HOLDERS, holding, TOKEN } from './chain.ts'
import type { Notification, Probe, Read, Transaction } from './judge.ts'

const CLIENTS_PER_GATEWAY = 4
const CLIENT_PAUSE_MS = 600
const READ_EVERY_MS = 200
const PROBE_EVERY_MS = 250
const RECONNECT_MS = 500
/** Longer than a gateway's `--request-timeout`. */
const RESPONSE_MS = 40_000
/** An accepted transaction is lost if this many blocks are built without it. */
const INCLUSION_BLOCKS = 5
/** Each transaction mints tokens for one of this many accounts, so the state grows. */
const PAYEES = 100_000
const GOING_AWAY = 1_001

export interface TrafficOptions {
  /** Multiplies the rates of reads and transactions. */
  readonly speed?: number
  /** A subscriber whose gateway shuts down continues from its cursor, and does not count as disconnected. */
  readonly resumes?: boolean
  /** Receives the reason why a subscription failed or ended, unless its gateway shut down. */
  readonly onDisconnect?: (reason: string) => void
  readonly onHead?: (hash: Hex) => void
}

export class Traffic {
  readonly reads: Read[] = []
  readonly probes: Probe[] = []
  readonly notifications: Notification[] = []
  readonly transactions: Transaction[] = []
  /** The input of the history checker. */
  readonly history: Entry[] = []
  clients: Clients
  readonly #gateways: ReadonlyMap<string, string>
  readonly #chain: Chain
  readonly #options: TrafficOptions
  /** The senders without a transaction in flight, longest idle first. */
  readonly #idle: Wallet[]
  readonly #agent = new Agent({ keepAlive: true, timeout: 4_000 })
  readonly #timers: NodeJS.Timeout[] = []
  readonly #sockets = new Set<WebSocket>()
  #connections = 0
  #payments = 0
  #isOver = false

  /** @param gateways the URL of each gateway, by host */
  constructor(gateways: ReadonlyMap<string, string>, chain: Chain, options: TrafficOptions = {}) {
    const { speed = 1 } = options
    this.#gateways = gateways
    this.#chain = chain
    this.#options = options
    this.#idle = [...chain.senders]
    this.clients = this.#startClients()
    for (const [gateway, url] of gateways) {
      let turn = 0
      this.#followHeads(gateway, url)
      this.#timers.push(
        setInterval(() => void this.#read(gateway, url, turn++ % HOLDERS), READ_EVERY_MS / speed),
        setInterval(() => this.#probe(gateway, url), PROBE_EVERY_MS),
        setInterval(() => void this.#send(gateway, url), BLOCK_MS / speed),
      )
    }
  }

  /**
   * Replaces the history checker and its clients, which bounds its memory, and returns the old one's verdict. The old
   * clients go on until the new ones have a head, so that no step back falls between the two.
   */
  async renewClients(): Promise<Verdict> {
    const old = this.clients
    const { checker } = (this.clients = this.#startClients())
    await waitFor('a response to the new clients', RESPONSE_MS, () => checker.head())
    return old.stop()
  }

  /** Sends a call and records it as a read, which fails unless it has a result. Returns that result. */
  async call(gateway: string, method: string, params: readonly unknown[]): Promise<unknown> {
    const read = this.#begin(gateway)
    const { result, error } = await ask(this.#gateways.get(gateway) as string, method, params)
    const failure = error ?? (result == null ? 'no result' : undefined)
    finish(read, { error: failure && `${method} ${JSON.stringify(params).slice(0, 200)}: ${failure}` })
    return result
  }

  /**
   * Subscribes, and does so again whenever the connection closes.
   *
   * @param onResult gets each notification, and the number of the connection unless the subscriber has resumed
   */
  subscribe<T>(
    url: string,
    [kind, filter]: readonly [kind: string, filter?: object],
    onResult: (result: T, connection: number) => void,
  ): void {
    const { resumes, onDisconnect } = this.#options
    let connection = this.#connections++
    let cursor: string | true = true
    const connect = (): void => {
      if (this.#isOver) return
      const socket = new WebSocket(url.replace(/^http/, 'ws'))
      const params = [kind, resumes ? { ...filter, cursor } : filter].filter(Boolean)
      this.#sockets.add(socket)
      socket.onopen = () =>
        socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params }))
      socket.onmessage = ({ data }) => {
        const { error, params } = JSON.parse(String(data))
        if (error !== undefined) {
          onDisconnect?.(`a subscription to ${kind} failed: ${error.message}`)
          socket.close()
        }
        cursor = params?.cursor ?? cursor
        if (params?.result !== undefined) onResult(params.result, connection)
      }
      socket.onclose = ({ code, reason }) => {
        this.#sockets.delete(socket)
        if (!resumes || code !== GOING_AWAY) connection = this.#connections++
        if (code !== GOING_AWAY) onDisconnect?.(`a subscriber to ${kind} was closed with ${code} ${reason}`)
        setTimeout(connect, RECONNECT_MS)
      }
    }
    connect()
  }

  /** Stops all callers but those of the history checker. */
  stop(): void {
    this.#isOver = true
    for (const timer of this.#timers) clearInterval(timer)
    for (const socket of this.#sockets) socket.close()
    this.#agent.destroy()
  }

  #startClients(): Clients {
    const names = [...this.#gateways.keys()]
    const open = new Map<number, Read>()
    return new Clients({
      urls: [...this.#gateways.values()],
      reference: this.#chain.network.builder.http,
      account: CHANGING_ACCOUNT,
      clients: CLIENTS_PER_GATEWAY * names.length,
      pauseMs: CLIENT_PAUSE_MS / (this.#options.speed ?? 1),
      isSticky: true,
      record: (entry) => {
        this.history.push(entry)
        if (entry.kind === 'sent') {
          const gateway = names[entry.client % names.length] as string
          open.set(entry.client, this.#begin(gateway, { isOverWebSocket: usesWebSocket(entry.client) }))
        }
        if (entry.kind === 'answered' || entry.kind === 'failed')
          finish(open.get(entry.client) as Read, entry.kind === 'failed' ? { error: entry.reason } : {})
      },
    })
  }

  #begin(gateway: string, more: Pick<Read, 'isOverWebSocket'> = {}): Read {
    const read = { gateway, sentMs: performance.now(), ...more }
    this.reads.push(read)
    return read
  }

  async #read(gateway: string, url: string, i: number): Promise<void> {
    const read = this.#begin(gateway)
    const call = { jsonrpc: '2.0', id: 1, method: 'eth_getBalance', params: [holder(i), 'latest'] }
    try {
      const { headers, body } = await postRaw(url, JSON.stringify(call), {
        signal: AbortSignal.timeout(RESPONSE_MS),
      })
      const { result, error } = JSON.parse(body.toString()) as JsonRpcResponse
      if (error !== undefined) return finish(read, { error: `${error.code} ${error.message}` })
      const headBuiltMs = this.#chain.network.builtAtMs.get(headers['x-block-hash'] as Hex)
      finish(read, { uncached: { isRight: result === holding(i), headBuiltMs } })
    } catch (error) {
      finish(read, { error: messageOf(error) })
    }
  }

  #probe(gateway: string, url: string): void {
    const sentMs = performance.now()
    const note = (isReady: boolean) =>
      this.probes.push({ gateway, sentMs, doneMs: performance.now(), isReady })
    get(`${url}/ready`, { agent: this.#agent }, (response) => note(response.resume().statusCode === 200)).on(
      'error',
      () => note(false),
    )
  }

  async #send(gateway: string, url: string): Promise<void> {
    const chain = this.#chain
    const sender = this.#idle.shift()
    if (sender === undefined) return
    const transaction: Transaction = { gateway, sentMs: performance.now(), outcome: 'pending' }
    this.transactions.push(transaction)
    const raw = await sender.call('Token', TOKEN, 'mint', [holder(this.#payments++ % PAYEES), 1n])
    const hash = keccak256(raw)
    const { error } = await ask(url, 'eth_sendRawTransaction', [raw])
    const last = chain.height + INCLUSION_BLOCKS
    if (error === undefined)
      while (!chain.included.has(hash) && chain.height < last && !this.#isOver) await sleep(PROBE_EVERY_MS)
    transaction.error = error
    if (error !== undefined) transaction.outcome = 'refused'
    else transaction.outcome = chain.included.has(hash) ? 'included' : 'lost'
    // The sender's later transactions must not be stuck behind this one.
    if (transaction.outcome !== 'included' && !this.#isOver) await chain.broadcast(raw)
    this.#idle.push(sender)
  }

  #followHeads(gateway: string, url: string): void {
    type Header = Record<'number' | 'hash' | 'parentHash', Hex>
    this.subscribe<Header>(url, ['newHeads'], ({ number, hash, parentHash }, connection) => {
      const builtMs = this.#chain.network.builtAtMs.get(hash)
      const atMs = performance.now()
      this.notifications.push({
        gateway,
        connection,
        atMs,
        number: Number(number),
        hash,
        parentHash,
        builtMs,
      })
      this.#options.onHead?.(hash)
    })
  }
}

async function ask(
  url: string,
  method: string,
  params: readonly unknown[],
): Promise<{ readonly result?: unknown; readonly error?: string }> {
  try {
    const { result, error } = await rpcCall(url, method, params, AbortSignal.timeout(RESPONSE_MS))
    return error === undefined ? { result } : { error: `${error.code} ${error.message}` }
  } catch (error) {
    return { error: messageOf(error) }
  }
}

function finish(read: Read, outcome: Pick<Read, 'error' | 'uncached'>): void {
  Object.assign(read, outcome, { doneMs: performance.now() })
}
