/**
 * Response cache with request coalescing: identical calls at one head reach a replica only once. Later
 * callers wait for the response of a call that is in flight, and the response to a repeated call is cached
 * until the head moves. The head of each call is fixed first, as for any other request, so a caller never
 * gets a response from an older head.
 *
 * Most calls are never repeated, and parsing them here would cost more than all hits save. So the first
 * occurrence only records a fingerprint of its bytes (the "doorkeeper" of Einziger et al., TinyLFU, 2017).
 * The fingerprint only decides whether a call is parsed; responses are shared by parsed method and parameters
 * alone.
 */
import { andThen } from '#base/lib/maybe-promise.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { MethodScan } from '#gateway/calls/method-scan.ts'
import type { RouteOptions, RouteResult, Router } from '#gateway/routing/router.ts'
import { isSameHead, type Responses } from './responses.ts'
import { SingleFlight } from '#cluster/link/single-flight.ts'
import {
  responseFor,
  type KeyedCall,
  keyedCall,
  type SharedResponse,
  toSharedResponse,
  isCurrent,
} from './shared-response.ts'

/** The number of slots in the tables that are indexed by fingerprint. */
const FINGERPRINTS = 16_384
/** The most bytes of a call's parameters that are hashed. Longer parameters are sampled at even intervals. */
const FINGERPRINT_BYTES_MAX = 512
/** The longest call that is shared or cached. A longer one would be too costly to parse for its key. */
const CALL_BYTES_MAX = 64 * 1024

interface InFlightCall {
  /** The call's fingerprint. */
  readonly print: number
  readonly flight: SingleFlight<SharedResponse>
  readonly body: Uint8Array
  /** The parsed call. It is set only once the call is known to be repeated. */
  call: KeyedCall | undefined
}

export interface CacheDeps {
  readonly router: Pick<Router, 'route' | 'boundNow' | 'isSuspect' | 'prefersLocal'>
  readonly head: { holders(): readonly string[] }
}

/** Sits in front of the router, and lets identical calls to replicas share one response. */
export class ResponseCache {
  readonly #deps: CacheDeps
  /** The last fingerprint that was seen in each slot. */
  readonly #seen = new Int32Array(FINGERPRINTS)
  /**
   * In-flight calls, indexed by fingerprint like `#seen`. A Map with an insert and a delete per request is
   * slower.
   */
  readonly #flights = Array<InFlightCall | undefined>(FINGERPRINTS).fill(undefined)
  readonly #responses: Responses

  constructor(responses: Responses, deps: CacheDeps) {
    this.#deps = deps
    this.#responses = responses
  }

  /**
   * Serves a call from the cache or from an identical call in flight, and otherwise passes it to
   * `Router.route`. Batches always go to the router, as do calls for which no head can be bound at once. So
   * do reads of state while that is *suspect*, which means that the masters disagree about it.
   *
   * @param scan the request's bytes, and the method names that were found in them without parsing
   */
  route(scan: MethodScan, options: RouteOptions): RouteResult | Promise<RouteResult> {
    const { router } = this.#deps

    // The replica in this thread serves a light read faster than its key is computed, and caches the large results itself.
    const isCheap = scan.needs.lane === 'light' && router.prefersLocal(scan.needs)
    const isShared =
      !isCheap && !scan.batch && this.#responses.bytesMax > 0 && scan.body.length <= CALL_BYTES_MAX
    const head = isShared ? router.boundNow(options) : undefined
    if (head === undefined || router.isSuspect(head, scan.needs, scan.body))
      return router.route(scan.body, options)

    // Route a call that is seen for the first time without parsing it.
    this.#responses.moveTo(head)
    const print = fingerprint(scan, head)
    const existing = this.#flights[print % FINGERPRINTS]
    const first = existing?.print === print ? existing : undefined
    const isRepeated = first !== undefined || this.#seen[print % FINGERPRINTS] === print
    this.#seen[print % FINGERPRINTS] = print
    if (!isRepeated) return this.#startFlight(print, { body: scan.body, call: undefined }, options)

    const call = keyedCall(scan.body)

    if (call === undefined) return router.route(scan.body, options)
    const cached = this.#find(call.key)
    if (cached !== undefined) {
      options.caller.explain?.(`from the cache, served by ${cached.from.member.name} at this head`)
      return responseFor(call, cached, head)
    }

    if (first === undefined) return this.#startFlight(print, { body: scan.body, call }, options)

    // Join the call in flight, but only if it really is identical, because fingerprints can collide.
    first.call ??= keyedCall(first.body)
    if (first.call?.key !== call.key) return router.route(scan.body, options)
    return this.#join(first.flight, { call, body: scan.body, head }, options)
  }

  /** Routes a call so that identical ones can join it, and caches its response if the call is repeated. */
  #startFlight(
    print: number,
    known: Pick<InFlightCall, 'body' | 'call'>,
    options: RouteOptions,
  ): RouteResult | Promise<RouteResult> {
    const flight = new SingleFlight<SharedResponse>(options.caller)
    const own = { print, flight, body: known.body, call: known.call }
    this.#flights[print % FINGERPRINTS] ??= own

    // Let the flight stand in for the caller. Its signal is aborted only when all callers that share the call
    // have disconnected, so the call goes on if just the first one does.
    const { minBlock, untilMs, ownCalls, needs, avoided } = options
    const forAll: Required<RouteOptions> = { minBlock, untilMs, caller: flight, ownCalls, needs, avoided }
    return andThen(this.#deps.router.route(own.body, forAll), (routed) => {
      if (this.#flights[print % FINGERPRINTS] === own) this.#flights[print % FINGERPRINTS] = undefined

      const { call } = own
      const shared = call && toSharedResponse(call, routed)
      if (call && shared?.isCacheable && isSameHead(shared.head, this.#responses.head))
        this.#responses.set(call.key, shared, 'head')

      flight.complete(shared)
      return routed
    })
  }

  /** Waits for the response of an identical call, and routes this call by itself if that response cannot be shared. */
  async #join(
    flight: SingleFlight<SharedResponse>,
    { call, body, head }: { call: KeyedCall; body: Uint8Array; head: HeadContext },
    options: RouteOptions,
  ): Promise<RouteResult> {
    // The result is `left` if this caller is aborted while it waits.
    const shared = await flight.join(options.caller)
    if (shared === 'left') return { kind: 'late' }
    if (shared === undefined || !isSameHead(shared.head, head)) return this.#deps.router.route(body, options)

    options.caller.explain?.(`joined an identical call in flight at ${shared.from.member.name}`)
    return responseFor(call, shared, head)
  }

  /**
   * Returns a replica's cached response, if it is still valid. It is valid while that replica has the served
   * head, and has reported no change that could affect its responses, such as other settings.
   */
  #find(key: string): SharedResponse | undefined {
    const cached = this.#responses.get(key)
    // Only a replica's response has `rest`, its text after the id. The cache also has entries of another kind.
    if (cached === undefined || !('rest' in cached) || !isCurrent(cached)) return undefined
    return this.#deps.head.holders().includes(cached.from.address) ? cached : undefined
  }
}

const OPEN = '['.charCodeAt(0)
const CLOSE = ']'.charCodeAt(0)

/**
 * Hashes the head, the method and the bytes between the outermost brackets, which exclude the id, to 30 bits.
 */
function fingerprint({ body, nameHash }: MethodScan, { position }: HeadContext): number {
  let from = 0
  let to = body.length - 1
  while (to > 0 && body[to] !== CLOSE) to--
  while (from < to && body[from] !== OPEN) from++

  const stride = 1 + Math.floor((to - from) / FINGERPRINT_BYTES_MAX)
  let hash = nameHash ^ Math.imul(position, 0x9e3779b1)
  for (let at = from; at < to; at += stride) hash = Math.imul(hash ^ (body[at] as number), 0x01000193) // FNV-1a
  return (hash ^ (hash >>> 15)) & 0x3fffffff
}
