/**
 * Receives reth's chain notifications (`reth_subscribeChainNotifications`). They carry the *execution
 * outcome* of each block that the node imports: the accounts and slots that it has written. The node thus
 * need not execute the block again to report its changes. This file decodes them, but does not verify them.
 *
 * Notifications use a dedicated connection, because a single one can be megabytes long. The connection opens
 * when a block's changes are first needed, and closes when none have been needed for a while, so the node
 * sends no notifications to a master that executes blocks itself. A missed notification cannot be requested
 * again.
 */
import { LRUCache } from 'lru-cache'
import { jsonFixed, jsonHash, jsonNumber, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { createProblemLog, type Logger, type ProblemLog } from '#base/io/logger.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { CONNECT_TIMEOUT_MS, RESPONSE_BYTES_MAX } from '#master/client-limits.ts'
import { parseMessage } from './calls.ts'
import { decodeOutcome, type OutcomeAccount } from './fetch-outcome.ts'
import { splitOutcome } from './split-outcome.ts'

const METHOD = 'reth_subscribeChainNotifications'
/** The JSON-RPC ids of the two calls on the connection. */
const SUBSCRIBE_ID = 1
const HEAD_ID = 2

/** How long a new block waits for its notification, which may arrive after its head. */
const WAIT_MS = 2_000
/** The connection closes after this time without a request for a block, or without a usable notification. */
const IDLE_MS = 60_000
/**
 * The pause before the next attempt to subscribe. A refusal is retried too, because the node may restart with
 * other flags.
 */
const RETRY_MS = { lost: 1_000, refused: 60_000 }
/**
 * The cache's limits: how many blocks it keeps for a master that is behind its node, and their total of
 * accounts and slots.
 */
const KEPT_MAX = { blocks: 256, changes: 250_000 }
/** New code counts as one change for each this many bytes, which is about the memory that a slot takes. */
const CODE_BYTES_PER_CHANGE = 256

/**
 * The fields by which a notification is matched to its block, since a notification lacks the block's hash.
 */
type NotifiedHeader = Pick<Header, 'number' | 'parentHash' | 'stateRoot'>

export interface NotificationDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly webSocket: WebSocketClient
}

/** The chain notifications of one node. */
export class ChainNotifications {
  readonly #url: string
  readonly #deps: NotificationDeps
  readonly #undecodable: ProblemLog

  readonly #blocks = new LRUCache<string, readonly OutcomeAccount[]>({
    max: KEPT_MAX.blocks,
    maxSize: KEPT_MAX.changes,
    sizeCalculation: (accounts) => accounts.reduce((sum, { claim }) => sum + changesIn(claim), 1),
  })

  /** The latest attempt to subscribe. It resolves with the reason if it has failed. */
  #subscribing: Promise<string | undefined> | undefined
  #connection: WebSocketConnection | undefined
  #retryAtMs = Number.NEGATIVE_INFINITY
  #idleTimer: Timer | undefined

  /**
   * The highest block number for which `accountsOf` does not wait, because its notification has arrived or
   * predates the subscription. Infinity means that it waits for no block.
   */
  #newest = Number.POSITIVE_INFINITY
  /** Resolves with the next notification, or when the connection ends. */
  #changed = Promise.withResolvers<void>()
  #isClosed = false

  /** @param url the node's URL, as in `--client` */
  constructor(url: string, deps: NotificationDeps) {
    this.#url = url.replace(/^http/, 'ws')
    this.#deps = deps
    this.#undecodable = createProblemLog(deps.log, {
      message:
        'cannot decode a chain notification, so the node must execute its block again; upgrade drover if this continues',
      resolved: 'chain notifications can be decoded again',
    })
  }

  /**
   * Subscribes, unless a subscription exists or an attempt has failed recently. Resolves with undefined if
   * there is a subscription, and otherwise with the reason.
   */
  subscribe(): Promise<string | undefined> {
    const { clock } = this.#deps
    if (this.#isClosed) return Promise.resolve('the master is stopping')

    // Let the timer run out while the node is silent, so that a later request subscribes again. The node may
    // have ended the subscription and left the connection open.
    const isSilent = this.#connection !== undefined && this.#newest === Number.POSITIVE_INFINITY
    if (!isSilent) {
      this.#idleTimer?.cancel()
      this.#idleTimer = clock.after(IDLE_MS, () => this.#disconnect(0))
    }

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

    // Wait for the block's notification. After a timeout, stop waiting for later blocks too until a
    // notification arrives, so that a silent node delays only one block of each subscription.
    const timer = this.#deps.clock.after(WAIT_MS, () => this.#advance(Number.POSITIVE_INFINITY))
    while (header.number > this.#newest && !this.#blocks.has(key)) await this.#changed.promise
    timer.cancel()

    return this.#blocks.get(key) ?? refusal ?? 'the node has sent none for this block'
  }

  /** Ends the subscription permanently. */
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

      // Treat the failure as a refusal if no block has ever arrived, because a node with an HTTP port may
      // have no WebSocket.
      this.#disconnect(this.#blocks.size > 0 ? RETRY_MS.lost : RETRY_MS.refused)
      return `cannot connect: ${messageOf(error)}`
    }
  }

  /**
   * Subscribes, and then requests the head's number, above which notifications will arrive. Resolves with the
   * reason if either call fails.
   */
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
      if (error) return resolve(`the node rejected ${METHOD}: ${error.message}`)
      if (id === SUBSCRIBE_ID) return send(HEAD_ID, 'eth_blockNumber')
      if (id !== HEAD_ID) return this.#receive(params?.result)

      this.#advance(Number(result))
      resolve(undefined)
    })

    send(SUBSCRIBE_ID, METHOD)
    return promise.finally(() => timer.cancel())
  }

  /** Caches the outcomes in a notification, and wakes the waiting requests. A malformed one is logged, and ends all waits. */
  #receive(notification: unknown): void {
    try {
      const { Commit, Reorg } = jsonObject(notification, 'a notification')
      const chain = jsonObject(jsonObject(Commit ?? Reorg, 'a notification')['new'], 'new')
      const headers = Object.values(jsonObject(chain['blocks'], 'blocks')).map(headerOf)

      // A reorg to an ancestor has no new block.
      const newest = headers.at(-1)
      if (newest === undefined) return

      const outcomes = splitOutcome(chain['execution_outcome'], headers.length)
      for (const [i, header] of headers.entries()) this.#blocks.set(keyOf(header), decodeOutcome(outcomes[i]))

      this.#advance(newest.number)
      this.#undecodable.resolved()
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#undecodable.report({ reason: error.message })
      this.#advance(Number.POSITIVE_INFINITY)
    }
  }

  /** Sets `#newest`, and wakes the requests that wait for a notification. */
  #advance(newest: number): void {
    this.#newest = newest
    this.#changed.resolve()
    this.#changed = Promise.withResolvers()
  }

  /** Closes the connection, ends all waits, and allows the next attempt to subscribe after `pauseMs`. */
  #disconnect(pauseMs: number): void {
    const connection = this.#connection
    this.#connection = undefined
    connection?.close()

    this.#retryAtMs = this.#deps.clock.nowMs() + pauseMs
    this.#advance(Number.POSITIVE_INFINITY)
  }
}

/** Returns the size of a claim in the cache. */
function changesIn({ slots, code }: OutcomeAccount['claim']): number {
  return 1 + slots.size + Math.ceil((code?.length ?? 0) / CODE_BYTES_PER_CHANGE)
}

/** Decodes the header in the JSON of reth's `RecoveredBlock`. */
function headerOf(recovered: unknown): NotifiedHeader {
  const { header: sealed } = jsonObject(jsonObject(recovered, 'a block')['block'], 'block')
  const header = jsonObject(jsonObject(sealed, 'a header')['header'], 'header')
  return {
    number: jsonNumber(header['number'], 'number'),
    parentHash: jsonHash(header['parentHash'], 'parentHash') as Header['parentHash'],
    stateRoot: jsonFixed(header['stateRoot'], 32, 'stateRoot'),
  }
}

/**
 * Returns a block's cache key. It suffices, because two children of one parent with the same state root have
 * the same changes.
 */
function keyOf({ parentHash, stateRoot }: NotifiedHeader): string {
  return parentHash + toHex(stateRoot)
}
