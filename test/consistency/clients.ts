/**
 * Generates a history for the consistency checker: many clients send requests as fast as they can, and an
 * auditor looks up each block that they see on a reference node.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { rpcCall, type JsonRpcResponse } from '#test/support/json-rpc.ts'
import { type Block, type Entry, HistoryChecker, type Observation, type Verdict } from './checker.ts'
import { overHttp, overWebSocket, type ClientTransport } from './transports.ts'

const WEB_SOCKET_EVERY = 4
const RETRY_MS = 20
const AUDIT_MS = 250
const RETRIED: readonly (number | undefined)[] = [-32005, -32002]

export interface ClientsOptions {
  readonly urls: readonly string[]
  /** Every fourth client uses these URLs. They default to the HTTP URLs. */
  readonly webSocketUrls?: readonly string[] | undefined
  /** A node that receives each block before the endpoints do, and keeps reorged blocks. */
  readonly reference: string
  /** The account to query. Its balance should change in most blocks. */
  readonly account: string
  readonly clients: number
  /** Balance calls per batch; 4 by default. A long batch gives the head time to move while it runs. */
  readonly balances?: number
  readonly pauseMs?: number
  /** `fresh` opens a connection for each HTTP request. */
  readonly connections?: 'kept' | 'fresh'
  /** Client `i` uses only URL `i` modulo their number, so that an endpoint that hangs holds up only its own clients. */
  readonly isSticky?: boolean
  /** Further error codes that mean a failed request, such as those of a proxy without a backend. */
  readonly failureCodes?: readonly number[]
  /** Wraps each client's transport, for example to add a timeout. */
  readonly wrap?: (transport: ClientTransport) => ClientTransport
  readonly record?: ((entry: Entry) => void) | undefined
}

type Query = readonly [method: string, params: readonly unknown[], read: (result: unknown) => Observation]

export class Clients {
  readonly checker = new HistoryChecker()
  /** The reason for the latest failed request. */
  failure = ''
  readonly #options: ClientsOptions
  readonly #audited = new Set<string>()
  readonly #tasks: Promise<unknown>
  #firstNumber: number | undefined
  #isOver = false

  constructor(options: ClientsOptions) {
    const { urls, webSocketUrls = urls.map((url) => url.replace(/^http/, 'ws')) } = options
    this.#options = options
    const clients = Array.from({ length: options.clients }, (_, i) => {
      const events = {
        subscribing: () => this.#take({ kind: 'subscribing', client: i }),
        notified: (header: unknown) =>
          this.#take({ kind: 'notified', client: i, block: blockIn(header) as Block }),
      }
      const hasSocket = usesWebSocket(i) && webSocketUrls.length > 0
      const own = (all: readonly string[]) => (options.isSticky ? [all[i % all.length] as string] : all)
      const transport = hasSocket
        ? overWebSocket(own(webSocketUrls), i, events)
        : overHttp(own(urls), i, options.connections)
      return this.#run(i, options.wrap?.(transport) ?? transport)
    })
    this.#tasks = Promise.all([...clients, this.#keepAuditing()])
  }

  async stop(): Promise<Verdict> {
    this.#isOver = true
    await this.#tasks
    for (const { number, hash } of [...this.checker.blocks.values()]) {
      const canonical = blockIn(await this.#queryReference('eth_getBlockByNumber', hex(number), false))
      if (canonical === null || canonical.hash === hash) continue
      this.#take({ kind: 'removed', hash })
      // One of the last reads by number may have come from this block, before any client saw it as the head.
      this.#take({ kind: 'truth', hash: canonical.hash, fact: 'number', value: String(number) })
    }
    await this.#audit()
    for (const hash of this.checker.blocks.keys())
      if (!this.#audited.has(hash))
        this.#take({ kind: 'truth', hash, fact: 'number', value: 'unknown to the reference' })
    return this.checker.verdict()
  }

  #take(entry: Entry): void {
    this.#options.record?.(entry)
    this.checker.take(entry)
  }

  async #run(client: number, way: ClientTransport): Promise<void> {
    const { pauseMs, failureCodes = [] } = this.#options
    const retried = [...RETRIED, ...failureCodes]
    for (let turn = client; !this.#isOver; turn++) {
      const queries = queriesAt(turn, this.#options, this.checker.head())
      const calls = queries.map(([method, params], id) => ({ jsonrpc: '2.0', id, method, params }))
      this.#take({ kind: 'sent', client })
      const response = await way.send(JSON.stringify(calls.length === 1 ? calls[0] : calls))
      const observations = observationsOf([response ?? []].flat() as JsonRpcResponse[], queries, retried)
      if (!observations) this.failure = JSON.stringify(response)?.slice(0, 200) ?? 'the connection failed'
      this.#take(
        observations
          ? { kind: 'answered', client, observations }
          : { kind: 'failed', client, reason: this.failure },
      )
      if (!observations || pauseMs) await sleep(pauseMs ?? RETRY_MS)
    }
    way.close()
  }

  /** Audits blocks during the run, because a node soon prunes their state. */
  async #keepAuditing(): Promise<void> {
    for (; !this.#isOver; await sleep(AUDIT_MS)) await this.#audit()
  }

  async #audit(): Promise<void> {
    const hashes = new Set(this.checker.blocks.keys())
    for (const hash of hashes) {
      if (this.#audited.has(hash)) continue
      const [whole, balance, logs] = await Promise.all([
        this.#queryReference('eth_getBlockByHash', hash, false),
        this.#queryReference('eth_getBalance', this.#options.account, { blockHash: hash }),
        this.#queryReference('eth_getLogs', { blockHash: hash }).then(countOf),
      ])
      const block = blockIn(whole)
      if (block === null) continue
      // A reorg adds blocks that were never the head.
      this.#firstNumber ??= block.number
      if (block.number >= this.#firstNumber) hashes.add((whole as { parentHash: string }).parentHash)
      this.#audited.add(hash)
      this.#take({ kind: 'truth', hash, fact: 'number', value: String(block.number) })
      if (balance !== null) this.#take({ kind: 'truth', hash, fact: 'balance', value: balance as string })
      if (logs !== null) this.#take({ kind: 'truth', hash, fact: 'logs', value: logs })
    }
  }

  /**
   * Queries the reference node. Returns null also if it is unreachable, and a block that it never confirms is
   * a violation.
   */
  async #queryReference(method: string, ...params: unknown[]): Promise<unknown> {
    return (await rpcCall(this.#options.reference, method, params).catch(() => undefined))?.result ?? null
  }
}

export const usesWebSocket = (client: number): boolean => (client + 1) % WEB_SOCKET_EVERY === 0

const NUMBER: Query = ['eth_blockNumber', [], (result) => ({ of: 'number', number: Number(result) })]
const tagged = (of: 'latest' | 'finalized'): Query => [
  'eth_getBlockByNumber',
  [of, false],
  (result) => ({ of, block: blockIn(result) }),
]

/** Chooses the calls of the next request. @param asked the latest head that any client has seen */
function queriesAt(
  turn: number,
  { account, balances = 4 }: ClientsOptions,
  requested: Block | undefined,
): readonly Query[] {
  if (requested === undefined) return [tagged('latest')]
  switch (turn % 7) {
    case 0:
      return [NUMBER]
    case 1:
      return [
        [
          'eth_getBlockByNumber',
          [hex(requested.number), false],
          (result) => ({ of: 'byNumber', requested, block: blockIn(result) }),
        ],
      ]
    case 2:
      return [
        [
          'eth_getBlockByHash',
          [requested.hash, false],
          (result) => ({ of: 'byHash', requested, block: blockIn(result) }),
        ],
      ]
    case 3:
      return [
        [
          'eth_getBalance',
          [account, hex(requested.number)],
          (value) => ({ of: 'balance', requested, value: value as string }),
        ],
      ]
    case 4:
      return [tagged('latest')]
    case 5:
      return [
        [
          'eth_getLogs',
          [{ blockHash: requested.hash }],
          (result) => ({ of: 'logs', requested, value: countOf(result) }),
        ],
      ]
    default: {
      const balance: Query = [
        'eth_getBalance',
        [account, 'latest'],
        (value) => ({ of: 'balance', value: value as string }),
      ]
      return [
        tagged('latest'),
        ...Array<Query>(balances).fill(balance),
        tagged('finalized'),
        NUMBER,
        tagged('latest'),
      ]
    }
  }
}

/**
 * Converts responses to observations. Returns undefined if a call has no response, or an error that clients
 * retry.
 */
function observationsOf(
  responses: readonly JsonRpcResponse[],
  queries: readonly Query[],
  retried: typeof RETRIED,
): Observation[] | undefined {
  const byId = new Map(responses.map((one) => [one.id, one]))
  if (queries.some((_, id) => !byId.has(id) || retried.includes(byId.get(id)?.error?.code))) return undefined
  return queries.map(([, , read], id) => read(byId.get(id)?.result ?? null))
}

function blockIn(result: unknown): Block | null {
  const block = result as { number: string; hash: string } | null
  return block && { number: Number(block.number), hash: block.hash }
}

const countOf = (logs: unknown): string | null => (Array.isArray(logs) ? String(logs.length) : null)
const hex = (number: number): string => `0x${number.toString(16)}`
