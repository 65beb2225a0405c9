/**
 * The *gate* is the admission control of replicas and gateways. It limits requests before their bodies are
 * read.
 *
 * Each request in flight holds one of its caller's *slots*. A request waits under memory pressure, when its
 * caller has no free slot, or when the large bodies in flight exceed their size limit. The server reads
 * little from its connection meanwhile. If the request timeout passes first, its calls fail with -32002. A
 * caller also has a few *spare* slots for *light reads*, such as `eth_getBalance`, so that these need not
 * wait behind its slow calls. Operator endpoints, such as `/metrics`, are always admitted.
 */
import { createCallerResolver } from '#base/lib/fairness/caller-address.ts'
import { FIXED_BUDGET, type MemoryBudget } from '#base/io/memory-budget.ts'
import { Quota } from '#base/lib/fairness/quota.ts'
import { Fault } from '#base/lib/fault.ts'
import { type CallerKey, toCallerKey } from '#base/lib/fairness/caller-key.ts'
import { CODE, errorText, type RpcError, TIMED_OUT } from './errors.ts'
import { isPost, json, type RpcHttpRequest, type RpcHttpResponse } from './http.ts'
import { rpcLimits } from './limits.ts'
import {
  LARGE_BODY_BYTES,
  RequestSlots,
  type Reservation,
  type SlotDeps,
  type SlotOptions,
} from './request-slots.ts'
import { retryError } from './retry-reasons.ts'
import type { RetryCounter } from './retry-metrics.ts'
import { TIMEOUT_MS_MAX } from './settings.ts'

type Head = Pick<RpcHttpRequest, 'method' | 'headers'> & { readonly remote: string }

/** Options of every role that has a gate. */
export const gateOptions = {
  bodyBytesMax: {
    flag: 'max-request-size',
    type: 'bytes',
    default: '5MiB',
    min: 1_024,
    aliases: { 0: 5 * 1024 * 1024, max: Number.MAX_SAFE_INTEGER }, // geth reads 0 as its default
    group: 'Limits',
    help: 'Maximum size of an HTTP request body',
    over: 'the request is rejected with HTTP 413. Calls get -32003 where the criteria of a batch of eth_getFilterLogs exceed it. Whatever its value, so do those that take a call, or the reads of a batch, beyond 64 MiB at a gateway',
  },
  messageBytesMax: {
    flag: 'max-message-size',
    type: 'bytes',
    default: '32MiB',
    min: 1_024,
    max: 48 * 1024 * 1024,
    group: 'Limits',
    help: 'Maximum size of a WebSocket message',
    over: 'the connection is closed with code 1009',
  },
  requestTimeMaxMs: {
    flag: 'request-timeout',
    type: 'duration',
    default: '30s',
    min: 100,
    max: TIMEOUT_MS_MAX,
    aliases: { 0: 30_000 }, // geth reads 0 as its default
    group: 'Limits',
    help: 'Timeout of a request, including the time that it waits in queues',
    over: 'unfinished calls fail with -32002',
  },
  callerRequestsMax: {
    flag: 'max-in-flight-per-caller',
    type: 'integer',
    default: '512',
    min: 1,
    max: 100_000,
    group: 'Limits',
    help: 'Maximum number of concurrent requests per caller (an IPv4 address or an IPv6 /64). Behind a proxy, set --trusted-proxies',
    over: 'further requests wait, but light reads and transactions may each use an eighth more',
  },
  trustedProxies: {
    flag: 'trusted-proxies',
    type: 'list',
    default: '127.0.0.1,::1',
    value: 'cidr,...',
    group: 'Limits',
    help: 'Addresses and networks of proxies whose X-Forwarded-For header identifies the caller',
  },
} as const

/**
 * A wait at the gate. It resolves to the milliseconds waited, or to the response that rejects the request.
 */
type Wait = Promise<number | RpcHttpResponse<string>>

/** Implements `HttpGate` (base/io/net/http.ts) for JSON-RPC. A `head` is a request without its body. */
export interface RpcGate {
  /** Admits a request at once by returning undefined, or makes it wait. */
  enter(head: Head): Wait | undefined
  /** Is called as a body of unknown length arrives, and makes the request wait if the body has become large. */
  grown(head: Head, bodyBytes: number): Wait | undefined
  /** Is called with the whole body of a waiting request, and admits it early if it can use a spare slot. */
  arrived(head: Head, body: Uint8Array): void
  isLowOnMemory(wantedBytes: number): boolean
  /** Frees all that a request holds, once it has its response or its caller has disconnected. */
  left(head: Head): void
  /** Returns the response for a request that the server drops to free memory. */
  shed(): string
  callerKeyOf(head: Head): CallerKey
  /** Returns the gate for the messages of a WebSocket that was opened by this request. */
  messagesOf(head: Head): MessageGate
  readonly resize: RequestSlots['resize']
}

/** An admitted message. */
export interface GateEntry {
  readonly waitedMs: number
  /** Call it once, when the message has been handled. */
  leave(): void
}

export interface MessageGate {
  readonly callerKey: CallerKey
  /** Admits a message. A wait resolves to undefined if it times out or is aborted. */
  enter(message: Uint8Array, signal: AbortSignal): GateEntry | Promise<GateEntry | undefined>
  /** Admits a message of light reads or of transactions ahead of the waiting messages, if a spare slot is free. */
  enterSpare(message: Uint8Array, methods: readonly string[]): GateEntry | undefined
  /**
   * Counts a subscription, whose call is `callBytes` long, until `ended` is called. Returns an error if that
   * exceeds a limit, and undefined if the subscription is admitted.
   */
  subscribe(callBytes: number): RpcError | undefined
  ended(callBytes: number): void
}

/** A `Content-Length` with fewer digits than this cannot be that of a large body, so it is not parsed. */
const LARGE_BODY_DIGITS = String(LARGE_BODY_BYTES).length
/**
 * The response for a large body that could not be read even after its timeout. Its id is null, because the
 * ids of the calls are unknown.
 */
const UNREAD_TIMED_OUT = json(200, errorText('null', TIMED_OUT))
const SUBSCRIPTION_BYTES = rpcLimits.subscriptionBytes.value
/** The memory for each byte of a subscription's call. A list of distinct addresses takes about six. */
const BYTES_PER_CALL_BYTE = 8
const SUBSCRIPTION_ERRORS = {
  full: retryError('subscription_limit'),
  own: {
    code: CODE.server,
    message:
      "this caller's subscriptions exceed its share of the server's memory: subscribe to less, or raise the memory limit (--max-memory)",
  },
}

/**
 * Creates the admission gate of one server. Callers are identified by IP address, or by X-Forwarded-For
 * behind a trusted proxy.
 *
 * @throws Fault options/invalid if `trustedProxies` is malformed
 */
export function createGate(
  options: SlotOptions & {
    readonly bodyBytesMax: number
    /** Default: none. */
    readonly trustedProxies?: readonly string[]
  },
  deps: SlotDeps & { readonly countRetry?: RetryCounter; readonly budget?: MemoryBudget | undefined },
): RpcGate {
  const { trustedProxies = [] } = options
  const nameOf = createCallerResolver(trustedProxies)
  if (nameOf === undefined)
    throw new Fault(
      'options/invalid',
      `--trusted-proxies is "${trustedProxies.join()}", but must be a list of IP addresses and CIDR networks, such as 127.0.0.1,10.0.0.0/8`,
    )

  const slots = new RequestSlots(options, deps)
  const subscriptions = new Quota<string>((deps.budget ?? FIXED_BUDGET).retainedBytesMax)
  /**
   * The requests that could not enter at once or have a large body, each with all that it holds or waits for.
   * Any other request holds only a slot.
   */
  const reservations = new Map<Head, Reservation>()
  const reserve = (head: Head): Reservation => {
    const reservation = reservations.get(head) ?? slots.reserve(nameOf(head))
    reservations.set(head, reservation)
    return reservation
  }
  /**
   * The requests that took a slot at once, and got a reservation only when their chunked body became large.
   */
  const outgrown = new WeakSet<Head>()
  /** For each request that has a spare slot, the function that frees it. */
  const onSpare = new WeakMap<Head, () => void>()

  return {
    enter(head) {
      if (!isPost(head)) return undefined

      // Cap the length at the size limit, because the HTTP server rejects a longer body with its own error.
      const declared = head.headers['content-length'] ?? ''
      const length =
        declared.length < LARGE_BODY_DIGITS ? 0 : Math.min(Number(declared), options.bodyBytesMax)
      if (length <= LARGE_BODY_BYTES && slots.tryEnter(nameOf(head))) return undefined

      const reservation = reserve(head)
      // After a timeout the body is still read, so that the handler can respond to each of its calls.
      return reservation
        .enter(length)
        .then((hasEntered) =>
          hasEntered || length <= LARGE_BODY_BYTES ? reservation.waitedMs : readLate(reservation, length),
        )
    },
    arrived(head, body) {
      const reservation = reservations.get(head)
      const leave = reservation?.isQueued ? slots.tryEnterSpare(nameOf(head), body) : undefined
      if (leave === undefined) return
      onSpare.set(head, leave)
      reservation?.end()
    },
    isLowOnMemory: deps.isLowOnMemory,
    grown(head, bodyBytes) {
      if (!isPost(head) || bodyBytes <= LARGE_BODY_BYTES) return undefined

      if (!reservations.has(head)) outgrown.add(head)
      const reservation = reserve(head)
      if (reservation.bodyBytes > 0) return undefined
      if (reservation.hasTimedOut) return readLate(reservation, options.bodyBytesMax)
      // Reserve the maximum size at once. If bodies reserved each piece separately, they could fill the limit
      // together without any of them finishing.
      return reservation
        .acquireBytes(options.bodyBytesMax)
        .then((isAcquired) =>
          isAcquired ? reservation.waitedMs : readLate(reservation, options.bodyBytesMax),
        )
    },
    left(head) {
      if (!isPost(head)) return

      const reservation = reservations.size === 0 ? undefined : reservations.get(head)

      // Free the slot here if the request took it at once. Otherwise it belongs to the reservation, which
      // frees it.
      if (reservation === undefined || outgrown.delete(head)) slots.leave(nameOf(head))
      if (reservation === undefined) return
      reservations.delete(head)
      reservation.end()
      onSpare.get(head)?.()
    },
    shed() {
      const text = errorText('null', retryError('request_buffers'))
      deps.countRetry?.(text)
      return text
    },
    callerKeyOf: (head) => toCallerKey(nameOf(head)),
    messagesOf: (head) => messageGate(nameOf(head), slots, subscriptions),
    resize: (capacities) => slots.resize(capacities),
  }
}

/** Waits for the capacity to read a large body after its timeout, so that each of its calls can get an error. */
async function readLate(reservation: Reservation, bytes: number): Wait {
  const hasFreeMemory = reservation.hasTimedOut && (await reservation.acquireLateBytes(bytes))
  return hasFreeMemory ? reservation.waitedMs : UNREAD_TIMED_OUT
}

function messageGate(name: string, slots: RequestSlots, subscriptions: Quota<string>): MessageGate {
  const atOnce = { waitedMs: 0, leave: () => slots.leave(name) }
  const enterSpare = (message: Uint8Array, methods?: readonly string[]): GateEntry | undefined => {
    const leave = slots.tryEnterSpare(name, message, methods)
    return leave && { waitedMs: 0, leave }
  }

  return {
    callerKey: toCallerKey(name),
    enter: (message, signal) =>
      message.length <= LARGE_BODY_BYTES && slots.tryEnter(name)
        ? atOnce
        : (enterSpare(message) ?? waitToEnter(slots.reserve(name), message.length, signal)),
    enterSpare,
    subscribe(callBytes) {
      const refusal = subscriptions.refusalOf(name, subscriptionBytes(callBytes))
      if (refusal === undefined) subscriptions.add(name, subscriptionBytes(callBytes))
      return refusal && SUBSCRIPTION_ERRORS[refusal]
    },
    ended: (callBytes) => subscriptions.add(name, -subscriptionBytes(callBytes)),
  }
}

async function waitToEnter(
  reservation: Reservation,
  bytes: number,
  signal: AbortSignal,
): Promise<GateEntry | undefined> {
  const leave = (): void => reservation.end()
  signal.addEventListener('abort', leave)
  const hasEntered = !signal.aborted && (await reservation.enter(bytes))
  signal.removeEventListener('abort', leave)

  if (hasEntered) return { waitedMs: reservation.waitedMs, leave }
  leave()
  return undefined
}

/** Estimates the memory of a subscription. */
function subscriptionBytes(callBytes: number): number {
  return SUBSCRIPTION_BYTES + BYTES_PER_CALL_BYTE * callBytes
}
