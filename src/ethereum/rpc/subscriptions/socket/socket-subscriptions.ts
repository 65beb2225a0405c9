/**
 * Manages the subscriptions of one WebSocket. The response with a subscription's id must precede its first
 * notification, so notifications are held back until that response has been sent.
 *
 * A caller may ask for a *cursor* in each notification, after which it can later resume the subscription.
 */
import { type ByteParts, sizeOf, toHex, utf8 } from '#base/lib/bytes.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Random } from '#base/io/random.ts'
import type { SubscriptionFilter } from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import { splitCursorOption } from '#ethereum/rpc/decode/cursor-option.ts'
import {
  type SubscriptionRequest,
  decodeSubscribe,
  type TraceChainRequest,
  decodeUnsubscribe,
} from '#ethereum/rpc/decode/subscription.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import type { MessageGate } from '#ethereum/rpc/server/gate.ts'
import { errorText, failed, resultText, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import type { Backpressure } from '#ethereum/rpc/subscriptions/broadcast.ts'
import { encodeSyncingEvent, type WatchSyncStatus } from '#ethereum/rpc/methods/sync-status.ts'
import type { ChainEvents, Consumer } from '#ethereum/rpc/subscriptions/chain-events.ts'
import {
  type Cursor,
  cursorParam,
  cursorText,
  NO_EVENT,
  oldestBlockOf,
  stateCursorParam,
  unknownCursor,
} from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import type { StateConsumer } from '#ethereum/rpc/subscriptions/state-changes/stream.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import type { ClientSubscriptions, PendingEvents } from '#ethereum/rpc/subscriptions/pending-events.ts'
import {
  openTraceChain,
  type TraceChainDeps,
  type TraceReader,
} from '#ethereum/rpc/subscriptions/trace/trace-chain.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { tooManyBlocks } from '#ethereum/rpc/server/size-errors.ts'
import { asMessage } from '#ethereum/rpc/server/response-texts.ts'

/**
 * The size of the notifications that are held until eth_subscribe has responded. Above it, further events
 * wait in their queue.
 */
export const HELD_BYTES_MAX = 1024 * 1024
const ID_BYTES = 16
/** The bytes with which every notification begins, up to its subscription id. */
const START = utf8(startOf('eth_subscription', '').slice(0, -1))
const END = utf8('}}')

export function isSubscriptionCall({ method }: Pick<Call, 'method'>): boolean {
  return method.endsWith('_subscribe') || method.endsWith('_unsubscribe')
}

export interface SubscriptionResponse {
  /** The response object, or undefined if the call was a notification. */
  readonly json: string | undefined
  /** The id of a new subscription. */
  readonly newId: string | undefined
}

interface SubscriptionResult {
  /** JSON text. */
  readonly result: string
  readonly newId: string | undefined
}

/**
 * The receiver of a subscription's events. It fits every kind, including pending transactions, which have no
 * cursor.
 */
type SocketConsumer = Consumer & StateConsumer & { notify(result: Uint8Array): Backpressure }

export interface SocketSubscriptionsDeps {
  readonly settings: () => Pick<RpcSettings, 'logQueryLimit'>
  readonly events: ChainEvents
  /** The source of pending transactions. Undefined on a replica. */
  readonly pending?: PendingEvents | undefined
  /** Opens the kinds of subscription that only a node has. Undefined on a replica. */
  readonly clientSubscriptions?: ClientSubscriptions | undefined
  /** The methods that the caller's API key enables and denies. */
  readonly forwardLists?: ForwardLists | undefined
  /** Returns the limit that the caller's API key sets on the old blocks that one subscription reads. */
  readonly rangeBlocks?: (() => number | undefined) | undefined
  /** Returns the error for a subscription that the gateway's options or the caller's API key (`ofKey`) deny. */
  readonly denialOf?:
    | ((call: Pick<Call, 'method' | 'params'>, ofKey: ForwardLists) => RpcError | undefined)
    | undefined
  readonly watchSyncStatus?: WatchSyncStatus | undefined
  /**
   * Resolves with whether a subscription may start. It may not if other gateways may have served later heads,
   * because its first events could then be older than what the caller has seen.
   */
  readonly canStart?: (() => Promise<boolean>) | undefined
  readonly random: Random
  /** Enforces the caller's limits, towards which each open subscription counts with the size of its call. */
  readonly gate: Pick<MessageGate, 'callerKey' | 'subscribe' | 'ended'>
  readonly send: (notification: ByteParts) => Backpressure
  readonly onLost: Consumer['onLost']
  /** Used by `traceChain`, whose notifications are as large as responses. */
  readonly traces: Omit<TraceChainDeps, 'signal' | 'turn'> & TraceReader
}

/** The open subscriptions of one WebSocket. */
export class SocketSubscriptions {
  readonly #deps: SocketSubscriptionsDeps
  /** The function that ends each subscription, by id. */
  readonly #open = new Map<string, () => void>()
  readonly #held = new HeldNotifications()
  /** Held by the `traceChain` subscription that is tracing a block. */
  #traceTurn: Semaphore | undefined
  #isClosed = false

  constructor(deps: SocketSubscriptionsDeps) {
    this.#deps = deps
  }

  /**
   * Handles a call for which `isSubscriptionCall` is true. A subscription starts immediately, but its
   * response may be delayed.
   */
  async handle(call: Call): Promise<SubscriptionResponse> {
    try {
      const isNew = call.method.endsWith('_subscribe')
      const { result, newId } = isNew ? await this.#subscribe(call) : this.#unsubscribe(call)
      return { json: call.notification ? undefined : resultText(call.idText, result), newId }
    } catch (error) {
      if (!(error instanceof RpcFailure)) throw error
      const json = call.notification ? undefined : errorText(call.idText, error.error)
      return { json, newId: undefined }
    }
  }

  /**
   * Marks the response with these new subscription ids as sent, and returns the notifications that were held
   * back for them.
   */
  release(newIds: readonly string[]): readonly ByteParts[] {
    return newIds.flatMap((id) => this.#held.take(id))
  }

  /** Ends all subscriptions, and rejects those that a running batch has yet to start. */
  closeAll(): void {
    this.#isClosed = true
    for (const id of [...this.#open.keys()]) this.#end(id)
  }

  /**
   * Opens a subscription in one of four ways: `#relay` for a kind that only a node has, `#traceChain` for traces,
   * `#resume` if the caller has given a cursor, and `#start` otherwise.
   *
   * @throws RpcFailure if the request is invalid, over a limit, or cannot be served now
   */
  async #subscribe({ method, params: given, requestText }: Call): Promise<SubscriptionResult> {
    const { pending, clientSubscriptions, forwardLists, canStart, gate, events } = this.#deps
    let callBytes = requestText.length // retaining the text itself would keep its whole message in memory

    // Relay a subscription that only a node has.
    const [name]: unknown[] = method === 'eth_subscribe' && Array.isArray(given) ? given : []
    if (typeof name === 'string' && clientSubscriptions?.has(name, forwardLists))
      return this.#relay(clientSubscriptions, given as readonly unknown[], callBytes)

    // Decode the request, and check that it can be served.
    const { params, cursor } = splitCursorOption(given)
    const request = decodeSubscribe(method, params, this.#deps.settings().logQueryLimit)
    const denial = this.#deps.denialOf?.({ method, params }, forwardLists ?? {})
    if (denial !== undefined) throw new RpcFailure(denial)
    const readCursor = request.kind === 'stateChanges' ? stateCursorParam : cursorParam
    const resumeAfter = typeof cursor === 'string' ? readCursor(cursor, 1) : undefined
    if (request.kind === 'newPendingTransactions' && pending === undefined)
      throw failed(
        'methodNotFound',
        'pending transactions are not available on a replica: subscribe at a gateway',
      )

    const needsHead = request.kind !== 'newPendingTransactions' && request.kind !== 'syncing'
    if (canStart !== undefined && needsHead && !(await canStart())) throw retryFailure('no_read_lease')
    this.#checkLimits(request, resumeAfter)

    // Count a filter of state changes at its decoded size, because a slot may be written in three characters, but is
    // retained with 32 bytes.
    if (request.kind === 'stateChanges')
      callBytes = Math.max(callBytes, JSON.stringify(request.filter).length)
    const id = this.#admit(callBytes)
    if (request.kind === 'traceChain') return this.#traceChain(id, request, callBytes)

    // Open the subscription, and record how to end it. Those that may be refused are opened below.
    const wantsWaiting = request.kind === 'stateChanges' && request.wantsWaiting
    const consumer = this.#createConsumer(id, { wantsCursors: cursor !== undefined, wantsWaiting })
    const source = request.kind === 'stateChanges' ? events.stateChanges : events
    const isStartedBelow = resumeAfter !== undefined || request.kind === 'stateChanges'
    const stop = isStartedBelow ? () => source.close(id) : this.#start(id, request, consumer)
    this.#open.set(id, () => {
      stop()
      gate.ended(callBytes)
    })

    if (resumeAfter !== undefined) await this.#resume(id, request as ResumableRequest, consumer, resumeAfter)
    else if (request.kind === 'stateChanges')
      this.#failIf(id, events.stateChanges.open(id, request.filter, consumer))
    // Wait until the source of pending transactions is active, so that the caller is notified of the next
    // transaction that it sends.
    if (request.kind === 'newPendingTransactions') await pending?.whenActive()
    return { result: JSON.stringify(id), newId: id }
  }

  /** Counts a new subscription towards the caller's limits, and returns its id. */
  #admit(callBytes: number): string {
    if (this.#isClosed) throw failed('server', 'the connection is closed')
    const rejection = this.#deps.gate.subscribe(callBytes)
    if (rejection !== undefined) throw new RpcFailure(rejection)

    const id = randomId(this.#deps.random)
    this.#held.begin(id)
    return id
  }

  /** Opens a subscription at a node, and relays its notifications. */
  async #relay(
    source: ClientSubscriptions,
    params: readonly unknown[],
    callBytes: number,
  ): Promise<SubscriptionResult> {
    const id = this.#admit(callBytes)
    let opened: ReturnType<ClientSubscriptions['open']> | undefined
    this.#open.set(id, () => {
      opened?.stop()
      this.#deps.gate.ended(callBytes)
    })

    try {
      opened = source.open(params, this.#createConsumer(id))
      await opened.started
    } catch (error) {
      this.#end(id)
      throw error
    }
    return { result: JSON.stringify(id), newId: id }
  }

  /**
   * Rejects a subscription whose cursor is more blocks behind the head than the caller's API key may read,
   * unless it is for headers only.
   */
  #checkLimits(request: SubscriptionRequest | TraceChainRequest, cursor: Cursor | undefined): void {
    const blocksMax = this.#deps.rangeBlocks?.() ?? 0
    // Without a cursor no block is replayed, so the count below is negative and never exceeds the limit.
    const from = cursor === undefined ? Infinity : oldestBlockOf(cursor)
    if (request.kind !== 'newHeads' && exceeds(this.#deps.events.headNumber() - from, blocksMax))
      throw tooManyBlocks(blocksMax, from + 1)
  }

  /**
   * Creates the consumer that turns a subscription's events into notifications, and sends or holds them. With
   * `wantsWaiting`, the caller is also notified when events are delayed, and when they have caught up.
   */
  #createConsumer(id: string, { wantsCursors = false, wantsWaiting = false } = {}): SocketConsumer {
    const { gate, send, onLost } = this.#deps
    // Copy the bytes, because V8 keeps so short a copy on its heap, which halves the memory that it takes.
    const idBytes = utf8(`${id}","result":`).slice()
    let mayBeHeld = true

    const notify = (result: Uint8Array, at?: Cursor): Backpressure => {
      const ending = wantsCursors && at !== undefined ? `,"cursor":"${cursorText(at)}"}}` : END
      // `NO_EVENT` carries only a fresh cursor, which has a notification method of its own.
      const notification =
        result === NO_EVENT ? [startOf('drover_cursor', id), ending] : [START, idBytes, result, ending]

      // A subscription that has been released is never held again, so skip the lookup from then on.
      mayBeHeld &&= this.#held.has(id)
      return mayBeHeld ? this.#held.add(id, notification) : send(notification)
    }

    // Send an error in place of the result, as reth's RPC library does, and end only this subscription.
    const onError = (error: RpcError): void => {
      const notification = [startOf('eth_subscription', id), `,"error":${JSON.stringify(error)}}}`]
      void (this.#held.has(id) ? this.#held.add(id, notification) : send(notification))
      this.#open.get(id)?.()
      this.#open.delete(id)
    }

    const waiting = wantsWaiting && { notifyWaiting: notify }
    return { notify, ...waiting, onError, onLost, owner: this.#open, callerKey: gate.callerKey, wantsCursors }
  }

  async #traceChain(id: string, request: TraceChainRequest, callBytes: number): Promise<SubscriptionResult> {
    const { gate, traces, onLost } = this.#deps
    const ended = new AbortController()
    this.#traceTurn ??= new Semaphore(1)
    this.#open.set(id, () => {
      ended.abort()
      gate.ended(callBytes)
    })

    const sendAll = await openTraceChain(
      request,
      { ...traces, turn: this.#traceTurn, signal: ended.signal },
      this.#deps.rangeBlocks?.(),
    ).catch((error: unknown) => {
      this.#end(id)
      throw error
    })

    sendAll({
      isReady: () => !this.#held.has(id) && traces.isReady(),
      notify: (result) =>
        traces.notify(asMessage([[startOf('debug_subscription', id), ',"result":'], result, [END]], false)),
    }).catch(() => {
      if (!ended.signal.aborted) onLost('unreadable')
    })
    return { result: JSON.stringify(id), newId: id }
  }

  /** Starts a subscription without a cursor, and returns the function that stops it. */
  #start(
    id: string,
    request: Exclude<SubscriptionRequest, { kind: 'stateChanges' }>,
    consumer: SocketConsumer,
  ): () => void {
    const { pending, events, watchSyncStatus } = this.#deps

    if (request.kind === 'syncing') {
      const stop = watchSyncStatus?.((status) => {
        void consumer.notify(utf8(JSON.stringify(encodeSyncingEvent(status))))
      })
      return stop ?? (() => {})
    }
    if (request.kind === 'newPendingTransactions')
      return (pending as PendingEvents).open(request.full ? 'full' : 'hash', consumer)

    events.open(id, filterOf(request), consumer)
    return () => events.close(id)
  }

  /** Starts a subscription after a cursor. If that fails, ends it and throws RpcFailure. */
  async #resume(
    id: string,
    request: ResumableRequest,
    consumer: SocketConsumer,
    cursor: Cursor,
  ): Promise<void> {
    if (request.kind === 'stateChanges')
      return this.#failIf(
        id,
        await this.#deps.events.stateChanges.resume(id, request.filter, consumer, cursor),
      )

    const outcome = await this.#deps.events.resume(id, filterOf(request), consumer, cursor)
    if (outcome === 'resumed') return
    this.#end(id)

    const finalized = this.#deps.events.finalized()
    if (outcome === 'later' || finalized === undefined) throw retryFailure('cursor_ahead')
    throw unknownCursor(finalized)
  }

  /** Ends a subscription and throws RpcFailure if it has been refused with an error. */
  #failIf(id: string, error: RpcError | undefined): void {
    if (error === undefined) return
    this.#end(id)
    throw new RpcFailure(error)
  }

  #end(id: string): boolean {
    this.#open.get(id)?.()
    this.#held.take(id)
    return this.#open.delete(id)
  }

  #unsubscribe({ params }: Call): SubscriptionResult {
    if (!this.#end(decodeUnsubscribe(params))) throw failed('server', 'subscription not found')
    return { result: 'true', newId: undefined }
  }
}

/** Buffers the notifications of subscriptions whose ids have not been sent to the caller yet. */
class HeldNotifications {
  readonly #byId = new Map<string, { readonly waiting: ByteParts[]; taken?: PromiseWithResolvers<void> }>()
  #bytes = 0

  /** Starts holding a subscription's notifications, until `take` is called. */
  begin(id: string): void {
    this.#byId.set(id, { waiting: [] })
  }

  has(id: string): boolean {
    return this.#byId.has(id)
  }

  add(id: string, notification: ByteParts): Backpressure {
    const held = this.#byId.get(id)
    if (held === undefined) return undefined
    held.waiting.push(notification)
    this.#bytes += sizeOf(notification)

    if (this.#bytes <= HELD_BYTES_MAX) return undefined
    held.taken ??= Promise.withResolvers()
    return held.taken.promise
  }

  take(id: string): readonly ByteParts[] {
    const { waiting = [], taken } = this.#byId.get(id) ?? {}
    this.#byId.delete(id)
    this.#bytes -= waiting.reduce((sum, notification) => sum + sizeOf(notification), 0)
    taken?.resolve()
    return waiting
  }
}

function startOf(method: string, id: string): string {
  return `{"jsonrpc":"2.0","method":"${method}","params":{"subscription":"${id}"`
}

function filterOf(request: Exclude<ResumableRequest, { kind: 'stateChanges' }>): SubscriptionFilter {
  switch (request.kind) {
    case 'newHeads':
      return { kind: 'headers' }
    case 'logs':
      return request
    case 'transactionReceipts':
      return { kind: 'receipts', transactions: request.transactions }
  }
}

type ResumableRequest = Exclude<SubscriptionRequest, { kind: 'syncing' | 'newPendingTransactions' }>

/** Generates a subscription or filter id as geth does: 128 random bits in hex, without leading zeros. */
export function randomId(random: Random): string {
  return toHex(random.bytes(ID_BYTES)).replace(/^0x0+/, '0x')
}
