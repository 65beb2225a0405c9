/**
 * Admission control for replicas and gateways: limits requests before their bodies are read.
 *
 * A request is rejected under memory pressure, or when one caller or all callers together have too many
 * requests or bytes in flight. The rejection is a 503 with code -32005, which client libraries retry.
 * Operator endpoints are always admitted.
 */
import { createCallerResolver } from '#lib/fairness/caller-address.ts'
import { Fault } from '#lib/fault.ts'
import { type CallerKey, toCallerKey } from '#lib/fairness/caller-key.ts'
import type { RpcError } from './errors.ts'
import { retryResponse, type RpcHttpRequest, type RpcHttpResponse } from './http.ts'
import { rpcLimits } from './limits.ts'
import { retryError } from './retry-reasons.ts'

type Head = Pick<RpcHttpRequest, 'method' | 'headers'> & { readonly remote: string }

/** Options of every role that has a gate. */
export const gateOptions = {
  callerRequestsMax: {
    flag: 'max-in-flight-per-caller',
    type: 'integer',
    default: '512',
    min: 1,
    max: 100_000,
    group: 'Limits',
    help: 'Maximum number of concurrent requests per caller (an IPv4 address or an IPv6 /64). Behind a proxy, set --trusted-proxies',
    over: 'requests are rejected with -32005 and HTTP 503',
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

/** Implements `HttpGate` (io/net/http.ts) for JSON-RPC. */
export interface RpcGate {
  enter(head: Head): RpcHttpResponse<string> | undefined
  grown(head: Head, bodyBytes: number): RpcHttpResponse<string> | undefined
  left(head: Head): void
  clientOf(head: Head): CallerKey
  /** Returns the gate for the messages of a WebSocket that was opened by this request. */
  messagesOf(head: Head): MessageGate
}

export interface MessageGate {
  readonly client: CallerKey
  /** Returns undefined if the message is admitted, in which case `left` must be called when it is done. */
  enter(bytes: number): RpcError | undefined
  left(bytes: number): void
  /**
   * Counts a subscription, whose call is `callBytes` long, until `ended` is called. Returns undefined if it
   * is admitted.
   */
  subscribe(callBytes: number): RpcError | undefined
  ended(callBytes: number): void
}

export type GateReason = 'memory' | 'caller_limit' | 'body_limit'

/** Counts a rejection, and returns its error. */
type Reject = (reason: GateReason, error: RpcError) => RpcError

interface Usage {
  requests: number
  /** Total length of the caller's large bodies. */
  bytes: number
}

/** Size above which a body counts towards the limits for large bodies. */
const LARGE_BODY_BYTES = 64 * 1024
const LARGE_BODY_DIGITS = String(LARGE_BODY_BYTES).length
const LARGE_BODIES_BYTES_MAX = rpcLimits.largeBodiesBytesMax.value
const CLIENT_BODIES_BYTES_MAX = rpcLimits.callerLargeBodiesBytesMax.value
const SUBSCRIPTIONS_BYTES_MAX = rpcLimits.subscriptionsBytesMax.value
const CLIENT_SUBSCRIPTIONS_BYTES_MAX = rpcLimits.callerSubscriptionsBytesMax.value
const SUBSCRIPTION_BYTES = 512

/**
 * Creates the admission gate of one server. Callers are identified by IP address, or by X-Forwarded-For
 * behind a trusted proxy.
 *
 * @throws Fault options/invalid if `trustedProxies` is malformed
 */
export function createGate(
  options: {
    readonly callerRequestsMax: number
    readonly bodyBytesMax: number
    /** Default: none. */
    readonly trustedProxies?: readonly string[]
  },
  parts: {
    /** Returns true under memory pressure. */
    readonly isShort: () => boolean
    readonly onRejected: (reason: GateReason) => void
  },
): RpcGate {
  const { trustedProxies = [] } = options
  const nameOf = createCallerResolver(trustedProxies)
  if (nameOf === undefined)
    throw new Fault(
      'options/invalid',
      `--trusted-proxies is "${trustedProxies.join()}", but must be a list of IP addresses and CIDR networks, such as 127.0.0.1,10.0.0.0/8`,
    )
  const reject: Reject = (reason, error) => {
    parts.onRejected(reason)
    return error
  }
  const requests = new RequestQuota(options.callerRequestsMax, { isShort: parts.isShort, reject })
  const subscriptions = new SubscriptionQuota(reject)
  /** The bytes counted for each large body in flight. */
  const counted = new Map<Head, number>()
  const asResponse = (error: RpcError | undefined): RpcHttpResponse<string> | undefined =>
    error && retryResponse(error)
  return {
    enter(head) {
      if (head.method !== 'POST') return undefined
      // The HTTP server rejects a longer body with its own error.
      const declared = head.headers['content-length'] ?? ''
      const length =
        declared.length < LARGE_BODY_DIGITS ? 0 : Math.min(Number(declared), options.bodyBytesMax)
      const rejection = requests.enter(nameOf(head), length)
      if (rejection === undefined && largeBytes(length) > 0) counted.set(head, length)
      return asResponse(rejection)
    },
    grown(head, bodyBytes) {
      if (head.method !== 'POST') return undefined
      const client = requests.usageOf(nameOf(head))
      const before = counted.get(head) ?? 0
      if (client === undefined) return undefined
      const rejection = requests.reserveBytes(client, bodyBytes, before)
      if (rejection === undefined) counted.set(head, Math.max(before, largeBytes(bodyBytes)))
      return asResponse(rejection)
    },
    left(head) {
      if (head.method !== 'POST') return
      const length = counted.size === 0 ? undefined : counted.get(head)
      if (length !== undefined) counted.delete(head)
      requests.left(nameOf(head), length ?? 0)
    },
    clientOf: (head) => toCallerKey(nameOf(head)),
    messagesOf(head) {
      const name = nameOf(head)
      return {
        client: toCallerKey(name),
        enter: (length) => requests.enter(name, length),
        left: (length) => requests.left(name, largeBytes(length)),
        subscribe: (callBytes) => subscriptions.add(name, callBytes),
        ended: (callBytes) => subscriptions.remove(name, callBytes),
      }
    },
  }
}

/** Counts the requests and large bodies in flight, by caller and in total. */
class RequestQuota {
  readonly #callerRequestsMax: number
  readonly #isShort: () => boolean
  readonly #reject: Reject
  readonly #callers = new Map<string, Usage>()
  /** The caller that finished last. It stays in the map because it often sends the next request. */
  #idle = ''
  #bytes = 0

  constructor(callerRequestsMax: number, deps: { readonly isShort: () => boolean; readonly reject: Reject }) {
    this.#callerRequestsMax = callerRequestsMax
    this.#isShort = deps.isShort
    this.#reject = deps.reject
  }

  enter(name: string, length: number): RpcError | undefined {
    if (this.#isShort()) return this.#reject('memory', retryError('low_memory'))
    const known = this.#callers.get(name)
    const usage = known ?? { requests: 0, bytes: 0 }
    if (usage.requests >= this.#callerRequestsMax)
      return this.#reject('caller_limit', retryError('caller_limit', `max ${this.#callerRequestsMax}`))
    const rejection = this.reserveBytes(usage, length)
    if (rejection !== undefined) return rejection
    usage.requests++
    if (known === undefined) this.#callers.set(name, usage)
    return undefined
  }

  usageOf(name: string): Usage | undefined {
    return this.#callers.get(name)
  }

  /** Raises a body's counted size from `before` to `length`, if the limits allow it. */
  reserveBytes(usage: Usage, length: number, before = 0): RpcError | undefined {
    const more = largeBytes(length) - before
    if (more <= 0) return undefined
    if (usage.bytes > before && usage.bytes + more > CLIENT_BODIES_BYTES_MAX)
      return this.#reject('body_limit', retryError('large_requests', 'from this caller'))
    if (this.#bytes + more > LARGE_BODIES_BYTES_MAX)
      return this.#reject('body_limit', retryError('large_requests'))
    usage.bytes += more
    this.#bytes += more
    return undefined
  }

  left(name: string, length: number): void {
    const usage = this.#callers.get(name)
    if (usage === undefined) return
    this.#bytes -= length
    usage.bytes -= length
    if (--usage.requests > 0 || name === this.#idle) return
    if (this.#callers.get(this.#idle)?.requests === 0) this.#callers.delete(this.#idle)
    this.#idle = name
  }
}

/** Counts the memory of open subscriptions, by caller and in total. */
class SubscriptionQuota {
  readonly #reject: Reject
  readonly #bytesByCaller = new Map<string, number>()
  #bytes = 0

  constructor(reject: Reject) {
    this.#reject = reject
  }

  add(name: string, callBytes: number): RpcError | undefined {
    const bytes = SUBSCRIPTION_BYTES + callBytes
    const own = (this.#bytesByCaller.get(name) ?? 0) + bytes
    if (own > CLIENT_SUBSCRIPTIONS_BYTES_MAX)
      return this.#reject(
        'caller_limit',
        retryError('subscription_limit', 'from this caller, or their filters are too large'),
      )
    if (this.#bytes + bytes > SUBSCRIPTIONS_BYTES_MAX)
      return this.#reject('caller_limit', retryError('subscription_limit'))
    this.#bytesByCaller.set(name, own)
    this.#bytes += bytes
    return undefined
  }

  remove(name: string, callBytes: number): void {
    const bytes = SUBSCRIPTION_BYTES + callBytes
    const own = (this.#bytesByCaller.get(name) ?? 0) - bytes
    this.#bytes -= bytes
    if (own > 0) this.#bytesByCaller.set(name, own)
    else this.#bytesByCaller.delete(name)
  }
}

/**
 * Returns the bytes that a body counts towards the limits on large bodies: its length if it is large,
 * otherwise 0.
 */
export function largeBytes(length: number): number {
  return length > LARGE_BODY_BYTES ? length : 0
}
