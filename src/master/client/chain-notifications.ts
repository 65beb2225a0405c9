/**
 * Receives reth's chain notifications (`reth_subscribeChainNotifications`), which carry the execution outcome of each
 * block that the node imports, so that it need not execute the block again. They are only decoded here.
 *
 * They have a connection of their own, because one can have megabytes. It opens when a block's changes are first needed,
 * and closes once none have been for a while, so a master that executes its blocks costs the node nothing for them.
 * A notification that was missed cannot be requested again.
 */
import { LRUCache } from 'lru-cache'
import { jsonFixed, jsonHash, jsonNumber, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { CONNECT_TIMEOUT_MS, RESPONSE_BYTES_MAX } from '#master/client-limits.ts'
import { parseMessage } from './calls.ts'
import { decodeOutcome, type OutcomeAccount } from './fetch-outcome.ts'

const METHOD = 'reth_subscribeChainNotifications'
const SUBSCRIBE_ID = 1
const HEAD_ID = 2

/** How long a new block waits for its notification, which may arrive after its head. */
const WAIT_MS = 2_000
/** The connection closes after this time without a request for a block. */
const IDLE_MS = 60_000
/** The pause before the next attempt to subscribe. A node that has refused may be restarted with other flags. */
const RETRY_MS = { lost: 1_000, refused: 60_000 }
/** The blocks that a master may be behind its node without missing one, and their accounts and slots in all. */
const KEPT_MAX = { blocks: 256, changes: 250_000 }

/** The fields by which a notification is matched to its block. It does not have the block's hash. */
type NotifiedHeader = Pick<Header, 'number' | 'parentHash' | 'stateRoot'>

export interface NotificationDeps {
  readonly clock: Clock
  readonly webSocket: WebSocketClient
}

/** The chain notifications of one node. */
export class ChainNotifications {
  readonly #url: string
  readonly #deps: NotificationDeps
  readonly #blocks = new LRUCache<string, readonly OutcomeAccount[]>({
    max: KEPT_MAX.blocks,
    maxSize: KEPT_MAX.changes,
    sizeCalculation: (accounts) => accounts.reduce((sum, { claim }) => sum + 1 + claim.slots.size, 1),
  })
  #subscribing: Promise<string | undefined> | undefined
  #connection: WebSocketConnection | undefined
  #retryAtMs = Number.NEGATIVE_INFINITY
  #idleTimer: Timer | undefined
  /** No block up to this number is waited for, because its notification has arrived or was sent too early. */
  #newest = Number.POSITIVE_INFINITY
  /** Resolves with the next notification, or when the connection ends. */
  #changed = Promise.withResolvers<void>()
  #isClosed = false

  /** @param url that of the node, as in `--client` */
  constructor(url: string, deps: NotificationDeps) {
    this.#url = url.replace(/^http/, 'ws')
    this.#deps = deps
  }

  /** Subscribes unless that has been done or has failed lately. Resolves with the reason if there is no subscription. */
  subscribe(): Promise<string | undefined> {
    const { clock } = this.#deps
    if (this.#isClosed) return Promise.resolve('the master is stopping')

    this.#idleTimer?.cancel()
    this.#idleTimer = clock.after(IDLE_MS, () => this.#disconnect(0))

    if (clock.nowMs() >= this.#retryAtMs || this.#subscribing === undefined) {
      this.#retryAtMs = Number.POSITIVE_INFINITY
      this.#subscribing = this.#connect()
    }
    return this.#subscribing
  }

  /** Returns the accounts that a block has written, or the reason why no notification has them. */
  async accountsOf(header: NotifiedHeader): Promise<readonly OutcomeAccount[] | string> {
    const refusal = await this.subscribe()
    const key = keyOf(header)

    // A node that sends nothing delays only one block, because no later one is waited for until it does.
    const timer = this.#deps.clock.after(WAIT_MS, () => this.#advance(Number.POSITIVE_INFINITY))
    while (header.number > this.#newest && !this.#blocks.has(key)) await this.#changed.promise
    timer.cancel()

    return this.#blocks.get(key) ?? refusal ?? 'the node has sent none for this block alone'
  }

  /** Ends the subscription for good. */
  close(): void {
    this.#isClosed = true
    this.#idleTimer?.cancel()
    this.#disconnect(Number.POSITIVE_INFINITY)
  }

  async #connect(): Promise<string | undefined> {
    const { webSocket } = this.#deps
    try {
      const limits = { timeoutMs: CONNECT_TIMEOUT_MS, messageBytesMax: RESPONSE_BYTES_MAX }
      const connection = await webSocket.connect(this.#url, limits)
      this.#connection = connection

      const refusal = this.#isClosed ? 'the master is stopping' : await this.#listen(connection)
      if (refusal !== undefined && this.#connection === connection) this.#disconnect(RETRY_MS.refused)
      return refusal
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      // Beside an HTTP port there may be no WebSocket at all.
      this.#disconnect(this.#blocks.size > 0 ? RETRY_MS.lost : RETRY_MS.refused)
      return `cannot connect: ${messageOf(error)}`
    }
  }

  /** Subscribes, and then asks for the head, above which notifications will come. Resolves with any refusal. */
  async #listen(connection: WebSocketConnection): Promise<string | undefined> {
    const { promise, resolve } = Promise.withResolvers<string | undefined>()
    const timer = this.#deps.clock.after(CONNECT_TIMEOUT_MS, () => resolve(`${METHOD} has timed out`))
    const send = (id: number, method: string): void =>
      connection.send(JSON.stringify({ jsonrpc: '2.0', id, method, params: [] }))

    connection.onLost((cause) => {
      if (this.#connection === connection) this.#disconnect(RETRY_MS.lost)
      resolve(`the connection has ended: ${messageOf(cause)}`)
    })
    connection.onMessage((text) => {
      const { id, result, error, params } = parseMessage(text) ?? {}
      if (params) return this.#receive(params.result)
      if (error) return resolve(`the node rejected ${METHOD}: ${error.message}`)
      if (id === SUBSCRIBE_ID) return send(HEAD_ID, 'eth_blockNumber')

      this.#advance(Number(result))
      resolve(undefined)
    })

    send(SUBSCRIBE_ID, METHOD)
    return promise.finally(() => timer.cancel())
  }

  #receive(notification: unknown): void {
    try {
      const { Commit, Reorg } = jsonObject(notification, 'a notification')
      const chain = jsonObject(jsonObject(Commit ?? Reorg, 'a notification')['new'], 'new')
      const headers = Object.values(jsonObject(chain['blocks'], 'blocks')).map(headerOf)

      // The outcome of several blocks is merged, so those are left to the other sources.
      const [only, second] = headers
      if (only !== undefined && second === undefined)
        this.#blocks.set(keyOf(only), decodeOutcome(chain['execution_outcome']))

      // A reorg to an ancestor has no new block.
      if (only !== undefined) this.#advance(Math.max(...headers.map(({ number }) => number)))
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#advance(Number.POSITIVE_INFINITY)
    }
  }

  /** Sets the number up to which no block is waited for, and wakes those that wait. */
  #advance(newest: number): void {
    this.#newest = newest
    this.#changed.resolve()
    this.#changed = Promise.withResolvers()
  }

  #disconnect(pauseMs: number): void {
    const connection = this.#connection
    this.#connection = undefined
    connection?.close()

    this.#retryAtMs = this.#deps.clock.nowMs() + pauseMs
    this.#advance(Number.POSITIVE_INFINITY)
  }
}

function headerOf(recovered: unknown): NotifiedHeader {
  const { header: sealed } = jsonObject(jsonObject(recovered, 'a block')['block'], 'block')
  const header = jsonObject(jsonObject(sealed, 'a header')['header'], 'header')
  return {
    number: jsonNumber(header['number'], 'number'),
    parentHash: jsonHash(header['parentHash'], 'parentHash') as Header['parentHash'],
    stateRoot: jsonFixed(header['stateRoot'], 32, 'stateRoot'),
  }
}

/** Two children of one parent with the same state root have the same changes. */
function keyOf({ parentHash, stateRoot }: NotifiedHeader): string {
  return parentHash + toHex(stateRoot)
}
