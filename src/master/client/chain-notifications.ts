/**
 * Receives reth's chain notifications (`reth_subscribeChainNotifications`). They carry the *execution
 * outcome* of each block that the node imports: the accounts and slots that it has written. The node thus
 * need not execute the block again to report its changes. Workers decode the large ones. Nothing here verifies them.
 *
 * Notifications use a dedicated connection, because a single one can be megabytes long. The connection opens
 * when a block's changes are first needed, and closes when none have been needed for a while, so the node
 * sends no notifications to a master that executes blocks itself. A missed notification cannot be requested
 * again.
 */
import { LRUCache } from 'lru-cache'
import { withinLimits } from '#ethereum/rpc/client/large-responses.ts'
import { UNPARSED_BYTES_MIN } from '#ethereum/rpc/client/unparsed-response.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { createProblemLog, type Logger, type ProblemLog } from '#base/io/logger.ts'
import type { MessageSink } from '#base/io/net/http.ts'
import { inlineWorkers, type Workers } from '#base/io/workers.ts'
import type { WebSocketClient, WebSocketConnection } from '#base/io/net/web-socket.ts'
import { sizeOf, toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { CONNECT_TIMEOUT_MS, RESPONSE_BYTES_MAX } from '#master/client-limits.ts'
import { parseMessage } from './calls.ts'
import {
  decodeNotification,
  NOTIFICATION_TASKS,
  type NotifiedAccounts,
  type NotifiedBlock,
  type NotifiedHeader,
} from './decode-notification.ts'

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
 * The cache's limits, for a master that is behind its node. The blocks are 14 minutes of Base's, and the bytes hold
 * about 900,000 accounts and slots.
 */
const KEPT_MAX = { blocks: 4_096, bytes: 64 * 2 ** 20 }
/** Notifications are dropped while this many bytes of them wait for a worker. Another source then proves their blocks. */
const UNDECODED_BYTES_MAX = 2 * RESPONSE_BYTES_MAX

export interface NotificationDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly webSocket: WebSocketClient
  readonly workers?: Workers<typeof NOTIFICATION_TASKS> | undefined
}

/** The chain notifications of one node. */
export class ChainNotifications {
  readonly #url: string
  readonly #deps: NotificationDeps
  readonly #workers: Workers<typeof NOTIFICATION_TASKS>
  readonly #undecodable: ProblemLog

  readonly #blocks = new LRUCache<string, NotifiedAccounts>({
    max: KEPT_MAX.blocks,
    maxSize: KEPT_MAX.bytes,
    sizeCalculation: ({ complete, lacking }) => complete.length + (lacking?.length ?? 0),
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

  /** Resolves once all notifications that have arrived are in the cache. */
  #decoded: Promise<void> = Promise.resolve()
  /** The size of the large ones among them that are not decoded yet. */
  #undecodedBytes = 0

  /** @param url the node's URL, as in `--client` */
  constructor(url: string, deps: NotificationDeps) {
    this.#url = url.replace(/^http/, 'ws')
    this.#deps = deps
    this.#workers = deps.workers ?? inlineWorkers(NOTIFICATION_TASKS)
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
  async accountsOf(header: NotifiedHeader): Promise<NotifiedAccounts | string> {
    const refusal = await this.subscribe()
    const key = keyOf(header)

    // Wait for the block's notification. After a timeout, stop waiting for later blocks too until a
    // notification arrives, so that a silent node delays only one block of each subscription.
    const timer = this.#deps.clock.after(WAIT_MS, () => this.#advance(Number.POSITIVE_INFINITY))
    while (header.number > this.#newest && !this.#blocks.has(key)) await this.#changed.promise
    timer.cancel()

    // Also wait for the notifications that have arrived, however long it takes to decode them.
    if (!this.#blocks.has(key)) await this.#decoded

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
      const limits = { timeoutMs: CONNECT_TIMEOUT_MS, messageBytesMax: UNPARSED_BYTES_MIN }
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
    const onText = (text: string): void => {
      const { id, result, error, params } = parseMessage(text) ?? {}
      if (error) return resolve(`the node rejected ${METHOD}: ${error.message}`)
      if (id === SUBSCRIBE_ID) return send(HEAD_ID, 'eth_blockNumber')
      if (id !== HEAD_ID) return this.#receive(async () => decodeNotification(params?.result))

      this.#advance(Number(result))
      resolve(undefined)
    }
    connection.onMessage(onText, undefined, () => this.#readLarge())

    send(SUBSCRIBE_ID, METHOD)
    return promise.finally(() => timer.cancel())
  }

  /** Returns the sink for a large message, which can only be a notification. A worker parses it. */
  #readLarge(): MessageSink {
    const pieces: Uint8Array[] = []
    const end = (): void => {
      if (this.#undecodedBytes > UNDECODED_BYTES_MAX) return this.#advance(Number.POSITIVE_INFINITY)

      const bytes = sizeOf(pieces)
      this.#undecodedBytes += bytes
      this.#workers.useThreads()
      this.#receive(() =>
        this.#workers.run('parseNotification', pieces).finally(() => (this.#undecodedBytes -= bytes)),
      )
    }
    return withinLimits(
      { responseBytesMax: RESPONSE_BYTES_MAX },
      { write: (piece) => void pieces.push(piece), end },
    )
  }

  /**
   * Starts to decode a notification. In the order of arrival, it then caches its outcomes and wakes the waiting requests. A
   * malformed one is logged, and ends all waits.
   */
  #receive(decode: () => Promise<readonly NotifiedBlock[]>): void {
    const connection = this.#connection
    const outcome = decode().catch((error: unknown) => {
      if (error instanceof Fault) return error
      throw error
    })

    this.#decoded = Promise.all([outcome, this.#decoded]).then(([blocks]) => {
      if (this.#isClosed) return
      if (blocks instanceof Fault) {
        this.#undecodable.report({ reason: blocks.message })
        return this.#advance(Number.POSITIVE_INFINITY)
      }

      const newest = blocks.at(-1)?.header.number
      if (newest === undefined) return
      for (const { header, accounts } of blocks) this.#blocks.set(keyOf(header), accounts)

      // Let no block wait for a connection that has ended meanwhile.
      this.#advance(this.#connection === connection ? newest : this.#newest)
      this.#undecodable.resolved()
    })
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

/**
 * Returns a block's cache key. It suffices, because two children of one parent with the same state root have
 * the same changes.
 */
function keyOf({ parentHash, stateRoot }: NotifiedHeader): string {
  return parentHash + toHex(stateRoot)
}
