/**
 * Manages the subscriptions of one WebSocket. The response with a subscription's id must precede its first
 * notification, so notifications are held back until that response has been sent.
 */
import { type Parts, sizeOf, toHex, utf8 } from '#lib/bytes.ts'
import type { Random } from '#io/random.ts'
import type { Interest } from '#rpc/subscriptions/machine/subscriptions.ts'
import { cursorWish } from '#rpc/decode/cursor-wish.ts'
import { type Subscribed, subscribed, type TracedChain, unsubscribed } from '#rpc/decode/subscription.ts'
import type { Call } from '#rpc/envelope.ts'
import type { MessageGate } from '#rpc/gate.ts'
import { errorText, failed, resultText, RpcFailure } from '#rpc/errors.ts'
import type { ChainEvents, Consumer } from '#rpc/subscriptions/chain-events.ts'
import {
  type Cursor,
  cursorParam,
  cursorText,
  NO_EVENT,
  unknownCursor,
} from '#rpc/subscriptions/resume/cursor.ts'
import { subscriptionLimits } from '#rpc/subscriptions/limits.ts'
import type { PendingEvents } from '#rpc/subscriptions/pending-events.ts'
import {
  openTraceChain,
  type TraceChainParts,
  type TraceReader,
} from '#rpc/subscriptions/trace/trace-chain.ts'

const SUBSCRIPTIONS_MAX = subscriptionLimits.subscriptionsMax.value
/** Notifications held until eth_subscribe has responded. A full replay with cursors fits twice. */
export const HELD_BYTES_MAX = 16 * 1024 * 1024
const TRACE_CHAINS_MAX = subscriptionLimits.traceChainsMax.value
const ID_BYTES = 16
const START = utf8(startOf('eth_subscription', '').slice(0, -1))
const END = utf8('}}')

export function isSubscriptionCall({ method }: Pick<Call, 'method'>): boolean {
  return method.endsWith('_subscribe') || method.endsWith('_unsubscribe')
}

export interface SocketSubscriptions {
  /**
   * Handles a call for which `isSubscriptionCall` is true. A subscription starts immediately, but its
   * response may be delayed.
   */
  answer(call: Call): Promise<SubscriptionAnswer>
  /**
   * Marks the response with these new subscription ids as sent, and returns the notifications that were held
   * back for them.
   */
  release(granted: readonly string[]): readonly Parts[]
  closeAll(): void
}

export interface SubscriptionAnswer {
  /** The response object, or undefined if the call was a notification. */
  readonly json: string | undefined
  /** The id of a new subscription. */
  readonly granted: string | undefined
}

interface Granted {
  /** JSON text. */
  readonly result: string
  readonly granted: string | undefined
}

export interface SocketSubscriptionsParts {
  readonly events: ChainEvents
  readonly pending?: PendingEvents | undefined
  /**
   * Resolves with false if other gateways may have served later heads, in which case the first events would
   * go backwards.
   */
  readonly mayBegin?: (() => Promise<boolean>) | undefined
  readonly random: Random
  readonly gate: Pick<MessageGate, 'client' | 'subscribe' | 'ended'>
  readonly send: (notification: Parts) => void
  readonly lost: Consumer['lost']
  /** Used by `traceChain`, whose notifications are as large as responses. */
  readonly traces: Omit<TraceChainParts, 'signal'> & TraceReader
}

export function createSocketSubscriptions({
  events,
  pending,
  mayBegin,
  random,
  gate,
  send,
  lost,
  traces,
}: SocketSubscriptionsParts): SocketSubscriptions {
  /** The function that ends each subscription, by id. */
  const open = new Map<string, () => void>()
  /** Notifications of subscriptions whose ids have not been sent to the caller yet. */
  const held = new Map<string, Parts[]>()
  let heldBytes = 0
  /** Ids of the `traceChain` subscriptions that have not yet sent their last block. */
  const tracing = new Set<string>()
  /**
   * Subscriptions that are resuming. One is `overflowed` if its replay did not fit into the buffer with the
   * others.
   */
  const replays = new Map<string, 'running' | 'overflowed'>()
  const hold = (id: string, notification: Parts, waiting: Parts[]): void => {
    if (replays.get(id) === 'overflowed') return
    waiting.push(notification)
    heldBytes += sizeOf(notification)
    if (heldBytes <= HELD_BYTES_MAX) return
    if (!replays.has(id)) return lost('behind')
    // Closing the connection would not help: the caller would resume all its subscriptions together again.
    replays.set(id, 'overflowed')
    letGo(id)
    held.set(id, [])
  }
  const letGo = (id: string): readonly Parts[] => {
    const waiting = held.get(id) ?? []
    held.delete(id)
    heldBytes -= waiting.reduce((sum, notification) => sum + sizeOf(notification), 0)
    return waiting
  }

  const subscribe = async ({ method, params: given, requestText }: Call): Promise<Granted> => {
    const { params, cursor } = cursorWish(given)
    const wanted = subscribed(method, params)
    const behind = typeof cursor === 'string' ? cursorParam(cursor, 1) : undefined
    if (wanted.kind === 'newPendingTransactions' && pending === undefined)
      throw failed(
        'methodNotFound',
        'pending transactions are not available on a replica: subscribe at a gateway',
      )
    if (mayBegin !== undefined && wanted.kind !== 'newPendingTransactions' && !(await mayBegin()))
      throw failed('limit', 'gateway cannot confirm the current head, try again')
    if (open.size >= SUBSCRIPTIONS_MAX)
      throw failed('limit', `too many subscriptions on this connection (max ${SUBSCRIPTIONS_MAX})`)
    if (wanted.kind === 'traceChain' && tracing.size >= TRACE_CHAINS_MAX)
      throw failed(
        'limit',
        'a traceChain subscription is already running on this connection: wait for it to finish, or unsubscribe',
      )
    const callBytes = requestText.length // retaining the text itself would keep its whole message in memory
    const refusal = gate.subscribe(callBytes)
    if (refusal !== undefined) throw new RpcFailure(refusal)
    const id = randomId(random)
    held.set(id, [])
    if (wanted.kind === 'traceChain') return traceChain(id, wanted, callBytes)
    // A copy this short lives on V8's heap, which halves its memory use.
    const own = utf8(`${id}","result":`).slice()
    let mayBeHeld = true
    const tell = (result: Uint8Array, at?: Cursor): void => {
      const after = cursor === undefined || at === undefined ? END : `,"cursor":"${cursorText(at)}"}}`
      const notification =
        result === NO_EVENT ? [startOf('drover_cursor', id), after] : [START, own, result, after]
      const waiting = mayBeHeld ? held.get(id) : undefined
      mayBeHeld = waiting !== undefined
      if (waiting === undefined) send(notification)
      else hold(id, notification, waiting)
    }
    const consumer = { tell, lost, owner: open, client: gate.client, wantsCursors: cursor !== undefined }
    const stop = behind !== undefined ? () => events.close(id) : begin(id, wanted, consumer)
    open.set(id, () => {
      stop()
      gate.ended(callBytes)
    })
    if (behind !== undefined) await resume(id, wanted as ChainWish, consumer, behind)
    // Wait, so that the caller is notified of the next transaction that it sends.
    if (wanted.kind === 'newPendingTransactions') await pending?.begun()
    return { result: JSON.stringify(id), granted: id }
  }
  const traceChain = async (id: string, wanted: TracedChain, callBytes: number): Promise<Granted> => {
    const ended = new AbortController()
    tracing.add(id)
    open.set(id, () => {
      ended.abort()
      tracing.delete(id)
      gate.ended(callBytes)
    })
    const tellAll = await openTraceChain(wanted, { ...traces, signal: ended.signal }).catch(
      (thrown: unknown) => {
        end(id)
        throw thrown
      },
    )
    tellAll({
      isReady: () => !held.has(id) && traces.isReady(),
      tell: (result) => traces.tell([startOf('debug_subscription', id), ',"result":', ...result, END]),
    }).then(
      () => tracing.delete(id),
      () => ended.signal.aborted || lost('unreadable'),
    )
    return { result: JSON.stringify(id), granted: id }
  }
  const begin = (
    id: string,
    wanted: Subscribed,
    consumer: Consumer & { tell(result: Uint8Array): void },
  ): (() => void) => {
    // Accepted but never notified, as on a geth that is driven by the Engine API.
    if (wanted.kind === 'syncing') return () => {}
    if (wanted.kind === 'newPendingTransactions')
      return (pending as PendingEvents).open(wanted.full ? 'whole' : 'hash', consumer)
    events.open(id, interestOf(wanted), consumer)
    return () => events.close(id)
  }
  const resume = async (id: string, wanted: ChainWish, consumer: Consumer, cursor: Cursor): Promise<void> => {
    replays.set(id, 'running')
    const outcome = await events.resume(id, interestOf(wanted), consumer, cursor)
    const isCrowded = replays.get(id) === 'overflowed'
    replays.delete(id)
    if (outcome === 'resumed' && !isCrowded) return
    end(id)
    const finalized = events.finalized()
    if (outcome === 'later' || isCrowded || finalized === undefined)
      throw failed('limit', 'this cursor cannot be served now, try again')
    throw unknownCursor(finalized)
  }
  const end = (id: string): boolean => {
    open.get(id)?.()
    letGo(id)
    return open.delete(id)
  }
  const unsubscribe = ({ params }: Call): Granted => {
    if (!end(unsubscribed(params))) throw failed('server', 'subscription not found')
    return { result: 'true', granted: undefined }
  }
  return {
    async answer(call) {
      try {
        const isNew = call.method.endsWith('_subscribe')
        const { result, granted } = isNew ? await subscribe(call) : unsubscribe(call)
        return { json: call.notification ? undefined : resultText(call.idText, result), granted }
      } catch (thrown) {
        if (!(thrown instanceof RpcFailure)) throw thrown
        const json = call.notification ? undefined : errorText(call.idText, thrown.error)
        return { json, granted: undefined }
      }
    },
    release: (granted) => granted.flatMap(letGo),
    closeAll() {
      for (const id of [...open.keys()]) end(id)
    },
  }
}

function startOf(method: string, id: string): string {
  return `{"jsonrpc":"2.0","method":"${method}","params":{"subscription":"${id}"`
}

function interestOf(wanted: ChainWish): Interest {
  switch (wanted.kind) {
    case 'newHeads':
      return { kind: 'headers' }
    case 'logs':
      return wanted
    case 'transactionReceipts':
      return { kind: 'receipts', transactions: wanted.transactions }
  }
}

type ChainWish = Exclude<Subscribed, { kind: 'syncing' | 'newPendingTransactions' }>

/** Generates a subscription or filter id as geth does: 128 random bits in hex, without leading zeros. */
export function randomId(random: Random): string {
  return toHex(random.bytes(ID_BYTES)).replace(/^0x0+/, '0x')
}
