/**
 * Replays the exchanges that were recorded from Base's node on its default flags: from its release of March 2026
 * (the `base-reth` suite of outside data), or from 1.8.0-rc.1 (base-node.e2e.test.ts).
 *
 * A call gets the last response recorded for it up to the current step. The recording has few plain reads, so those are
 * derived from the genesis and the recorded chain notifications, and blocks by number from those by hash. Any other call
 * is a gap in the data and not an answer of the node, so it is noted in `gaps`, which a test must check.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { type Alloc, toHex } from '#test/e2e/geth/devnet.ts'
import { testData } from '#test/support/prerequisites.ts'
import {
  type Call,
  type Connection,
  type Reply,
  type RpcServer,
  startRpcServer,
} from '#test/support/rpc-server.ts'
import { failure } from './profiles.ts'

/** The node's socket, or the WebSocket namespaces of Base's start script. */
export type Via = 'ipc' | 'ws'
const WS_NAMESPACES = ['web3', 'debug', 'eth', 'net', 'txpool']
const NOT_FOUND = failure(-32601, 'Method not found')

const TESTDATA = join(import.meta.dirname, '..', '..', 'conformance', 'testdata')
export const RECORDED_EXCHANGES = join(TESTDATA, 'base-1.8-exchanges.jsonl.zst')
export const RECORDED_DATABASE = join(TESTDATA, 'base-1.8-mdbx.dat.zst')
/** A cluster starts so many blocks after the finalized one, and must catch up without notifications. */
export const MISSED_BLOCKS = 4

/** The methods whose first parameter is a block. They are recorded by its hash. */
export const BY_BLOCK = /^(eth_get(Block|Header)By|debug_getRaw|debug_executionWitness|eth_getBlockReceipts)/
/** How to subscribe, and the method of the notifications. The head comes first, as it may from the node. */
export const SUBSCRIPTIONS = {
  newHeads: { call: { method: 'eth_subscribe', params: ['newHeads'] }, method: 'eth_subscription' },
  chain: {
    call: { method: 'reth_subscribeChainNotifications', params: [] },
    method: 'reth_subscribeChainNotifications',
  },
} as const
const SUBSCRIPTION_ID = '0x1'

export interface Line {
  readonly step: number
  /** Only in the first line. */
  readonly genesis?: Record<string, unknown>
  readonly head?: { readonly hash: string }
  readonly via?: string
  readonly request?: Call
  readonly response?: Reply
  readonly subscription?: string
  readonly notification?: Record<string, unknown>
}

interface Block {
  readonly number: string
  readonly hash: string
  readonly parentHash: string
  readonly stateRoot: string
  readonly transactions: readonly ({ readonly hash: string } | string)[]
}

interface Account {
  readonly balance: string
  readonly nonce: string
  readonly code: string
  readonly storage: ReadonlyMap<bigint, bigint>
}

/** reth's `BundleAccount` and revm's `Bytecode`, as far as they are read here. */
interface Written {
  readonly info: {
    readonly balance: string
    readonly nonce: number
    readonly code: Bytecode | string | null
  } | null
  readonly storage: Readonly<Record<string, { readonly present_value: string }>>
}
interface Bytecode {
  readonly LegacyAnalyzed?: { readonly bytecode: string; readonly original_len: number }
  readonly Eip7702?: { readonly raw: string }
}

export type Release = keyof typeof RECORDINGS
/** Each function returns the lines of a recording as JSON. */
const RECORDINGS = {
  'March 2026'() {
    const read = (name: string) => gunzipSync(readFileSync(join(testData('base-reth'), name))).toString()
    const first = JSON.stringify({ step: 0, genesis: JSON.parse(read('genesis.json.gz')) })
    return [first, ...read('exchanges.jsonl.gz').trimEnd().split('\n')]
  },
  '1.8': () => zstdDecompressSync(readFileSync(RECORDED_EXCHANGES)).toString().split('\n'),
}

const ABSENT: Account = { balance: '0x0', nonce: '0x0', code: '0x', storage: new Map() }

export class BaseReplay {
  /** The calls that could not be answered, as text. */
  readonly gaps = new Set<string>()
  /** Each call that the node has received. */
  readonly received: Call[] = []
  readonly #via: Via
  readonly #lines: readonly Line[]
  readonly #responses = new Map<string, Reply>()
  readonly #blocks = new Map<string, Block>()
  /** The state after each block, by its hash. */
  readonly #states = new Map<string, ReadonlyMap<string, Account>>()
  readonly #subscribers = new Subscribers()
  #step = -1
  #head = ''

  /** Loads the recording, and enters step 0. */
  constructor(via: Via, release: Release) {
    this.#via = via
    this.#lines = RECORDINGS[release]()
      .map((line) => JSON.parse(line) as Line)
      .filter((line) => line.via !== 'window')
    this.advance()

    const genesis = this.recorded({ method: 'eth_getBlockByNumber', params: ['0x0', false] })?.result as Block
    this.#blocks.set(genesis.hash, genesis)
    this.#states.set(genesis.hash, stateOfAlloc(this.#lines[0]?.genesis?.['alloc'] as Alloc))
  }

  get isOver(): boolean {
    return !this.#lines.some(({ step }) => step > this.#step)
  }

  get head(): Block {
    return this.#blocks.get(this.#head) as Block
  }

  listen(): Promise<RpcServer> {
    return startRpcServer(this.#via, (call, connection) => {
      this.received.push(call)
      const isOffered = this.#via === 'ipc' || WS_NAMESPACES.includes(call.method.split('_')[0] ?? '')
      if (!isOffered) return NOT_FOUND

      const reply = this.#subscribers.accept(call, connection) ?? this.recorded(call) ?? this.#derive(call)
      if (reply === undefined) this.gaps.add(call.method)
      return reply ?? failure(-32099, `${call.method} is not in the recording`)
    })
  }

  /** Enters the next step, and sends its notifications. */
  advance(): void {
    const lines = this.#lines.filter(({ step }) => step === this.#step + 1)
    this.#step++

    for (const { head, via, request, response } of lines) {
      this.#head = head?.hash ?? this.#head
      if (via !== 'stock' || request === undefined || response === undefined) continue

      this.#responses.set(keyOf(request), response)
      if (request.method === 'eth_getBlockByHash')
        this.#blocks.set(String(request.params[0]), response.result as Block)
    }

    for (const { subscription, notification } of lines)
      if (subscription === 'chain') this.#applyOutcome(notification)
    this.#subscribers.notify(lines)
  }

  /** Returns the node's response to exactly this call at the current step, if it was recorded. */
  recorded(call: Call): Reply | undefined {
    return this.#responses.get(keyOf(call))
  }

  /** Returns the accounts after a block, by address. */
  stateAfter(hash: string): ReadonlyMap<string, Account> {
    return this.#states.get(hash) ?? assert.fail(`block ${hash} has no recorded outcome`)
  }

  /** Adds the head's state. Each recorded notification has one block. */
  #applyOutcome(notification: Line['notification']): void {
    type Chain = { new: { execution_outcome: { bundle: { state: Record<string, Written> } } } }
    assert.ok(notification !== undefined)
    const { new: chain } = (notification['Commit'] ?? notification['Reorg']) as Chain

    const state = new Map(this.#states.get(this.head.parentHash))
    for (const [address, { info, storage }] of Object.entries(chain.execution_outcome.bundle.state)) {
      const before = state.get(address) ?? ABSENT
      state.delete(address)
      if (info === null) continue

      const written = Object.entries(storage).map(
        ([key, slot]) => [BigInt(key), BigInt(slot.present_value)] as const,
      )
      const code = codeOf(info.code) ?? before.code
      state.set(address, {
        balance: info.balance,
        nonce: toHex(info.nonce),
        code,
        storage: new Map([...before.storage, ...written]),
      })
    }
    this.#states.set(this.#head, state)
  }

  #derive({ method, params }: Call): Reply | undefined {
    if (method === 'eth_blockNumber') return { result: this.head.number }
    if (method === 'eth_syncing') return { result: false }

    const isByBlock = BY_BLOCK.test(method)
    const selector = isByBlock ? params[0] : params.at(-1)
    const block = this.#blockOf(selector)
    const header = block && this.recorded({ method: 'eth_getHeaderByHash', params: [block.hash] })
    if (header && method.startsWith('eth_getHeaderBy')) return header
    if (/^eth_get(Block|Header)By/.test(method))
      return { result: block ? blockJson(block, params[1] === true) : null }
    if (block === undefined) return undefined

    if (method === 'eth_getBlockReceipts' && block.transactions.length === 0) return { result: [] }
    if (isByBlock) {
      // The witness is recorded under the one of its names that takes a hash.
      if (method === 'debug_executionWitness' && selector === block.hash)
        return failure(-32602, 'Invalid params')
      return this.recorded({ method, params: [block.hash] })
    }
    if (method === 'eth_getProof')
      return block === this.head
        ? undefined
        : failure(-32602, 'distance to target block exceeds maximum proof window')

    const { storage, ...account } = this.#states.get(block.hash)?.get(String(params[0])) ?? ABSENT
    const reads: Record<string, () => unknown> = {
      eth_getAccountInfo: () => account,
      eth_getBalance: () => account.balance,
      eth_getCode: () => account.code,
      eth_getStorageAt: () =>
        `0x${(storage.get(BigInt(String(params[1]))) ?? 0n).toString(16).padStart(64, '0')}`,
    }
    const read = reads[method]
    return read && { result: read() }
  }

  /** Finds a block of the current chain, because the node drops all others. Only the genesis is finalized. */
  #blockOf(selector: unknown): Block | undefined {
    const named = (selector as { blockHash?: string } | null)?.blockHash ?? selector
    const wanted = { latest: this.#head, safe: '0x0', finalized: '0x0' }[String(named)] ?? named

    for (
      let block = this.#blocks.get(this.#head);
      block !== undefined;
      block = this.#blocks.get(block.parentHash)
    )
      if (block.hash === wanted || block.number === wanted) return block
    return undefined
  }
}

/** The connections that have one of `SUBSCRIPTIONS`. */
export class Subscribers {
  readonly #all: { readonly name: string; readonly connection: Connection }[] = []

  /** Adds a subscriber and returns its reply, or returns undefined if the call is not such a subscription. */
  accept(call: Call, connection: Connection | undefined): Reply | undefined {
    const [name] = Object.entries(SUBSCRIPTIONS).find(([, one]) => keyOf(one.call) === keyOf(call)) ?? []
    if (name === undefined || connection === undefined) return undefined

    this.#all.push({ name, connection })
    return { result: SUBSCRIPTION_ID }
  }

  /** Sends the notifications among the lines of a step. */
  notify(lines: readonly Line[]): void {
    for (const [name, { method }] of Object.entries(SUBSCRIPTIONS))
      for (const { notification: result } of lines.filter(({ subscription }) => subscription === name))
        for (const { connection } of this.#all.filter((one) => one.name === name))
          connection.send({ jsonrpc: '2.0', method, params: { subscription: SUBSCRIPTION_ID, result } })
  }
}

function stateOfAlloc(alloc: Alloc) {
  const accounts = Object.entries(alloc).map(([address, { storage = {}, ...fields }]): [string, Account] => {
    const slots = Object.entries(storage).map(([key, value]) => [BigInt(key), BigInt(value)] as const)
    return [address.toLowerCase(), { ...ABSENT, ...fields, storage: new Map(slots) }]
  })
  return new Map(accounts)
}

function codeOf(bytecode: Bytecode | string | null): string | undefined {
  if (typeof bytecode === 'string') return bytecode
  const { LegacyAnalyzed: analysed, Eip7702: delegation } = bytecode ?? {}
  return analysed === undefined ? delegation?.raw : analysed.bytecode.slice(0, 2 + 2 * analysed.original_len)
}

function blockJson(block: Block, isFull: boolean): object {
  if (isFull) return block
  return {
    ...block,
    transactions: block.transactions.map((one) => (typeof one === 'string' ? one : one.hash)),
  }
}

function keyOf({ method, params }: Call): string {
  return `${method} ${JSON.stringify(params).toLowerCase()}`
}
