/**
 * The callers of all gateways, for the whole life of a cluster. They use no load balancer and never retry. Each gateway
 * has four clients of the history checker, reads that no cache can answer, a `newHeads` subscriber, a transaction in
 * each block, and a health check. The last four run at a steady rate, however slow the responses are.
 */
import { Agent, get } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import { messageOf } from '#lib/fault.ts'
import type { Entry } from '#test/consistency/checker.ts'
import { Clients } from '#test/consistency/clients.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { Wallet } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { BLOCK_MS, type Chain, holder, HOLDERS, holding } from './chain.ts'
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

export class Traffic {
  readonly reads: Read[] = []
  readonly probes: Probe[] = []
  readonly notifications: Notification[] = []
  readonly transactions: Transaction[] = []
  /** The input of the history checker. */
  readonly history: Entry[] = []
  readonly clients: Clients
  readonly #chain: Chain
  readonly #agent = new Agent({ keepAlive: true, timeout: 4_000 })
  readonly #timers: NodeJS.Timeout[] = []
  readonly #sockets = new Map<string, WebSocket>()
  #connections = 0
  #isOver = false

  /** @param gateways the URL of each gateway, by host */
  constructor(gateways: ReadonlyMap<string, string>, chain: Chain) {
    this.#chain = chain
    const names = [...gateways.keys()]
    const open = new Map<number, Read>()
    this.clients = new Clients({
      urls: [...gateways.values()],
      reference: chain.network.builder.http,
      account: CHANGING_ACCOUNT,
      clients: CLIENTS_PER_GATEWAY * gateways.size,
      pauseMs: CLIENT_PAUSE_MS,
      isSticky: true,
      record: (entry) => {
        this.history.push(entry)
        if (entry.kind === 'sent')
          open.set(entry.client, this.#begin(names[entry.client % names.length] as string))
        if (entry.kind === 'answered' || entry.kind === 'failed')
          finish(open.get(entry.client) as Read, entry.kind === 'failed' ? { error: entry.reason } : {})
      },
    })
    for (const [gateway, url] of gateways) {
      let turn = 0
      this.#subscribe(gateway, url)
      this.#timers.push(
        setInterval(() => void this.#read(gateway, url, turn++ % HOLDERS), READ_EVERY_MS),
        setInterval(() => this.#probe(gateway, url), PROBE_EVERY_MS),
        setInterval(() => void this.#send(gateway, url), BLOCK_MS),
      )
    }
  }

  /** Stops all callers but those of the history checker. */
  stop(): void {
    this.#isOver = true
    for (const timer of this.#timers) clearInterval(timer)
    for (const socket of this.#sockets.values()) socket.close()
    this.#agent.destroy()
  }

  #begin(gateway: string): Read {
    const read = { gateway, sentMs: performance.now() }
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
    const { senders, blocks, included } = this.#chain
    const sender = senders[this.transactions.length % senders.length] as Wallet
    const transaction: Transaction = { gateway, sentMs: performance.now(), outcome: 'pending' }
    this.transactions.push(transaction)
    const raw = await sender.sign({ to: sender.address, value: 1n })
    const hash = keccak256(raw)
    const response = await rpcCall(
      url,
      'eth_sendRawTransaction',
      [raw],
      AbortSignal.timeout(RESPONSE_MS),
    ).catch(() => undefined)
    const isAccepted = response?.result !== undefined
    const last = blocks.length + INCLUSION_BLOCKS
    if (isAccepted)
      while (!included.has(hash) && blocks.length < last && !this.#isOver) await sleep(PROBE_EVERY_MS)
    transaction.outcome = !isAccepted ? 'refused' : included.has(hash) ? 'included' : 'lost'
    // The sender's later transactions must not be stuck behind this one.
    if (transaction.outcome !== 'included' && !this.#isOver) await this.#chain.broadcast(raw)
  }

  #subscribe(gateway: string, url: string): void {
    if (this.#isOver) return
    const connection = this.#connections++
    const socket = new WebSocket(url.replace(/^http/, 'ws'))
    this.#sockets.set(gateway, socket)
    socket.onopen = () =>
      socket.send('{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["newHeads"]}')
    socket.onmessage = ({ data }) => {
      const { error, params } = JSON.parse(String(data))
      if (error !== undefined) socket.close()
      if (params === undefined) return
      const { number, hash, parentHash } = params.result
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
    }
    socket.onclose = () => setTimeout(() => this.#subscribe(gateway, url), RECONNECT_MS)
  }
}

function finish(read: Read, outcome: Pick<Read, 'error' | 'uncached'>): void {
  Object.assign(read, outcome, { doneMs: performance.now() })
}
