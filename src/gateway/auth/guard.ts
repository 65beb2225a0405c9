/**
 * Authentication and rate-limiting middleware for the public port (docs/operations/security.md). It finds the
 * *account* of each request and WebSocket, which has the limits and the token bucket of one API key, or of
 * one address without a key. It charges that account, assigns a request id and writes the audit log. Without
 * API keys and an audit log it parses no body.
 *
 * A request passes two stages: the *gate* admits it by its headers alone, and the *handler* serves it once
 * its body has arrived. An address that sends many requests which no key pays for is *flooding*, and its
 * responses are delayed.
 *
 * Several workers may serve the port. The gateway's main thread then has the authoritative
 * buckets, so a worker may have to ask it to *confirm* a cost before serving the request.
 */
import type { SocketDeps } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createCallerResolver } from '#base/lib/fairness/caller-address.ts'
import { assert } from '#base/lib/assert.ts'
import type { AllowedOrigins, OriginList } from '#base/lib/origins.ts'
import { TransientMap } from '#base/lib/transient-map.ts'
import type { Clock } from '#base/io/clock.ts'
import {
  type HttpGate,
  type HttpHandler,
  type HttpHead,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  isStream,
  offersUpgrade,
} from '#base/io/net/http.ts'
import type { ServedWebSocket } from '#base/io/net/web-socket.ts'
import type { Random } from '#base/io/random.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { isPost, json, notFound, withHeader } from '#ethereum/rpc/server/http.ts'
import type { Accounts } from './accounts.ts'
import type { Audit, AuditedRequest } from './audit.ts'
import {
  AdmittedRequest,
  type CallerIdentity,
  extractApiKey,
  pathOf,
  remoteOf,
  extractRequestId,
} from './caller.ts'
import type { Costs } from '#gateway/rate-limit/costs.ts'
import type { GroupLimits } from '#gateway/rate-limit/group-limits.ts'
import type { SharedLimits } from './shared-limits.ts'
import { Tarpit } from './tarpit.ts'
import { countResponse, countStream, type Usage } from '#gateway/rate-limit/usage.ts'
import {
  type RequestCost,
  charge,
  NO_KEY,
  NO_SOCKET,
  checkOrigin,
  checkRateLimit,
  type Rejection,
  encodeRejection,
  unitsOfSize,
} from '#gateway/rate-limit/rate-limiter.ts'
import type { Account } from '#gateway/rate-limit/token-bucket.ts'
import { errorText } from '#ethereum/rpc/server/errors.ts'

/** Largest body that is still read when its API key is unknown or out of quota. */
const UNMETERED_BODY_BYTES_MAX = 4_096
/**
 * The paths of health checks. They are never delayed, because a load balancer may share its address with a
 * flooding caller.
 */
const HEALTH_PATHS: readonly string[] = ['/', '/live', '/ready']
/** The WebSocket close code for a policy violation (RFC 6455 §7.4.1). */
const POLICY_VIOLATION = 1008
/** The cost of opening a WebSocket, in rate-limit units. */
const SOCKET_UNITS = 10
/**
 * How long an admitted WebSocket counts against its key's limit before it opens. It never opens if the caller
 * disconnects.
 */
const OPENING_MS = 1_000
/** The memory of a waiting WebSocket message besides its bytes. */
const MESSAGE_OVERHEAD_BYTES = 1_024

type HandlerResponse = HttpResponse | HttpUpgrade

export interface GuardOptions {
  readonly costs: Costs
  readonly trustedProxies: readonly string[]
  /** `--cors-origins`. */
  readonly origins: OriginList
  /** The origins that may also open a WebSocket. */
  readonly socketOrigins?: OriginList
  readonly rpcPrefix?: string | undefined
  /** `public` hides the operator endpoints. */
  readonly pages: 'all' | 'public'
}

export interface GuardDeps {
  /** Undefined if the gateway requires no API key. */
  readonly accounts: Accounts | undefined
  /** Set if other workers serve the same port. */
  readonly sharedLimits?: SharedLimits | undefined
  /** Set if other gateways may serve the same keys. */
  readonly groupLimits?: GroupLimits | undefined
  readonly audit: Audit | undefined
  readonly clock: Clock
  readonly random: Random
  readonly metrics: Pick<GatewayMetrics, 'requestsDenied' | 'countRetry'>
}

/**
 * Enforces API keys, origins, allowed methods and rate limits by wrapping the gateway's HTTP gate, its HTTP handler
 * and its WebSockets.
 */
export class Guard {
  /**
   * The origins that get CORS headers: the gateway's and those of any key, because a preflight lacks the headers that
   * carry a key. The request itself is then checked against its own key.
   */
  readonly origins: AllowedOrigins

  readonly #options: GuardOptions
  readonly #deps: GuardDeps
  readonly #addressOf: (head: HttpHead) => string
  readonly #tarpit: Tarpit
  readonly #idPrefix: string

  /**
   * The requests that `gate` has rejected for their key, origin or rate, but has passed on to the handler
   * because their bodies are short. They stay rejected even if the token bucket has refilled by the time that
   * the body arrives.
   */
  readonly #rejectedAtGate = new TransientMap<HttpHead, Rejection>()
  /**
   * For each WebSocket that is being opened, the function that ends its *reservation*: a placeholder that
   * counts against the key's limit on WebSockets until the socket is open.
   */
  readonly #opening = new WeakMap<HttpRequest, () => void>()
  /** The number of request ids generated so far. */
  #ids = 0

  constructor(options: GuardOptions, deps: GuardDeps) {
    const addressOf = createCallerResolver(options.trustedProxies)
    assert(addressOf !== undefined, 'the gate has already validated the trusted proxies')

    this.#addressOf = addressOf
    this.#options = options
    this.#deps = deps

    const { origins } = options
    this.origins = {
      allowsAll: origins.allowsAll,
      ofSockets: options.socketOrigins,
      allows: (origin) => origins.allows(origin) || deps.accounts?.origins.allows(origin) === true,
    }

    this.#tarpit = new Tarpit(deps.clock)
    this.#idPrefix = toHex(deps.random.bytes(6)).slice(2)
  }

  /**
   * Wraps the gate `inner`, so that a request with an invalid key, origin or rate does not count against its
   * limits on concurrent requests. If such a request has a long body, it is rejected at once. With a short
   * body it bypasses `inner` and is rejected by the handler, which can delay the response to a flooding
   * caller.
   */
  gate(inner: HttpGate): HttpGate {
    if (this.#deps.accounts === undefined) return inner

    // For each request that has entered `inner`, the copy of its request line and headers that `inner` knows
    // it by.
    const innerHeads = new TransientMap<HttpHead, HttpHead>()
    return {
      enter: (head) => {
        const { method, headers } = head
        const caller = this.#callerOf(head)
        // Only a call has an account here. Any other request, such as a health check, takes the path of a call
        // without a key: with a short body it bypasses `inner`, and the handler decides about it.
        const account = isCall(head, caller) ? caller.account : undefined

        const rejection =
          account === undefined ? NO_KEY : (this.#checkOrigin(head, account) ?? this.#checkRate(1, account))
        if (rejection !== undefined) {
          if (!hasShortBody(head))
            return this.#reject(rejectedUnparsed(rejection), { caller, id: this.#idOf(head) })

          // Let the request pass, which a gate does by returning undefined, and leave a call's rejection to the handler.
          if (isCall(head, caller)) this.#rejectedAtGate.set(head, rejection)
          return undefined
        }

        // Pass the request on with its API key as `remote`, so that `inner` counts all addresses of one key
        // as one caller.
        const innerHead = { method, target: '/', headers, remote: remoteOf(head, account) }
        const decision = inner.enter(innerHead)
        if (decision === undefined || decision instanceof Promise) innerHeads.set(head, innerHead)
        return decision
      },
      grown(head, bodyBytes) {
        const innerHead = innerHeads.get(head)
        return innerHead && inner.grown?.(innerHead, bodyBytes)
      },
      arrived(head, body) {
        const innerHead = innerHeads.get(head)
        if (innerHead !== undefined) inner.arrived?.(innerHead, body)
      },
      isLowOnMemory: (wantedBytes) => inner.isLowOnMemory?.(wantedBytes) ?? true,
      shed: () => inner.shed?.(),
      callerKeyOf: (head) => inner.callerKeyOf?.(innerHeads.get(head) ?? head),
      left: (head) => {
        const innerHead = innerHeads.get(head)
        innerHeads.delete(head)
        if (innerHead === undefined) this.#rejectedAtGate.delete(head)
        else inner.left(innerHead)
      },
    }
  }

  /** Wraps the HTTP handler, so that each request is authenticated, charged and audited, and its response has its id. */
  handler(inner: HttpHandler<HandlerResponse>): HttpHandler<HandlerResponse> {
    const { accounts, audit } = this.#deps
    const hasNoKeysOrAudit = accounts === undefined && audit === undefined

    return (request) => {
      const id = this.#idOf(request)
      const needsNoChecks = hasNoKeysOrAudit && request.target === '/'
      const response = needsNoChecks ? inner(request) : this.#admit(request, id, inner)
      if (id === undefined) return response
      return mapResponse(response, (ready) => withHeader(ready, 'x-request-id', id))
    }
  }

  /**
   * Charges each message on a WebSocket that `handler` has admitted, and pauses reading from a flooding
   * caller.
   */
  socket(request: HttpRequest, socket: ServedWebSocket, deps: SocketDeps): [ServedWebSocket, SocketDeps] {
    if (!(request instanceof AdmittedRequest)) return [socket, deps]

    const { account, address } = request.caller
    let isRevoked = false
    let isLost = false

    // Count the WebSocket against its key, in place of its reservation. `account.sockets` has one function
    // for each WebSocket, which is called if the key is revoked.
    const revoke = (): void => {
      isRevoked = true
      socket.close(POLICY_VIOLATION, 'the API key was removed or changed')
    }
    account?.sockets.add(revoke)
    if (account !== undefined) this.#deps.groupLimits?.socketOpened(account)
    const endReservation = this.#opening.get(request)
    endReservation?.()

    /** Audits a message, and returns true if it may be served. Otherwise sends its rejection. */
    const passes = (message: Uint8Array, cost: RequestCost): boolean => {
      this.#record(cost, request, { transport: 'websocket' })
      if (cost.rejection === undefined) return true

      const text = encodeRejection(cost.rejection, cost.body)
      if (text !== '') socket.send([text])
      if (this.#tarpit.isFlooding(address) || message.length > UNMETERED_BODY_BYTES_MAX)
        socket.pauseReads?.(this.#tarpit.delayMs())
      return false
    }

    // Track the bytes that wait to be processed: those that the socket's JSON-RPC session reports, and those
    // of the messages whose cost is not confirmed yet.
    const backlog = { session: 0, unconfirmed: 0 }
    const addBacklog = (of: keyof typeof backlog, bytes: number): void => {
      backlog[of] += bytes
      if (!isLost) socket.setBacklog?.(backlog.session + backlog.unconfirmed)
    }

    let lastQueued: Promise<void> | undefined
    /** Charges for a message, and passes it to `take` unless it is rejected. */
    const receive = (message: Uint8Array, take: (message: Uint8Array) => void): void => {
      const cost = this.#charge(message, request.caller)
      const isQueueEmpty = backlog.unconfirmed === 0
      if (isQueueEmpty && !(cost instanceof Promise)) {
        if (passes(message, cost)) take(message)
        return
      }

      // Queue the message behind the earlier ones, so that they keep their order while the main thread
      // confirms their cost.
      const bytes = message.length + MESSAGE_OVERHEAD_BYTES
      addBacklog('unconfirmed', bytes)
      lastQueued = Promise.all([cost, lastQueued]).then(([confirmed]) => {
        if (!isRevoked && passes(message, confirmed)) take(message)
        addBacklog('unconfirmed', -bytes)
      })
    }

    const guarded: ServedWebSocket = {
      ...socket,
      ...(account && countSent(account.usage, socket)),
      setBacklog: (bytes) => addBacklog('session', bytes - backlog.session),
      onMessage: (take) =>
        socket.onMessage((message) => {
          if (!isRevoked) receive(message, take)
        }),
      onLost: (lost) =>
        socket.onLost(() => {
          isLost = true
          // Report the loss only after the queued messages, because a caller may close the socket right after
          // it has sent a transaction.
          if (backlog.unconfirmed === 0) lost()
          else void lastQueued?.then(lost)
          if (account?.sockets.delete(revoke)) this.#deps.sharedLimits?.socketsChanged(account)
        }),
    }
    return [guarded, this.#sessionDepsFor(request, deps)]
  }

  /** Extends the dependencies of a WebSocket's session with the settings and the account of its API key. */
  #sessionDepsFor(request: AdmittedRequest, deps: SocketDeps): SocketDeps {
    const { account } = request.caller
    const handleMessage: SocketDeps['handle'] = (body, caller) =>
      deps.handle(
        body,
        Object.assign(caller, {
          isPrivate: request.isPrivate,
          forwardLists: request.forwardLists,
          sizes: request.sizes,
          keyName: account?.name,
          usage: account?.usage,
          surcharge: request.surcharge,
        }),
      )

    return {
      ...deps,
      handle: handleMessage,
      forwardLists: request.forwardLists,
      rangeBlocks: () => request.sizes?.rangeBlocks,
      charge: async (body) => (await this.#charge(body, request.caller)).rejection?.error,
    }
  }

  /** Authenticates and charges a call or a WebSocket upgrade, and then serves it. Other endpoints are not charged. */
  #admit(
    request: HttpRequest,
    id: string | undefined,
    inner: HttpHandler<HandlerResponse>,
  ): HandlerResponse | Promise<HandlerResponse> {
    const { accounts } = this.#deps
    const caller = this.#callerOf(request)
    const isUpgrade = request.method === 'GET' && offersUpgrade(request, 'websocket')
    const isSocket = isUpgrade && caller.path === '/'
    const isUnauthenticated = accounts !== undefined && caller.account === undefined

    // Treat a keyless call to an unknown path as one with an invalid key, because the path is most likely a
    // truncated key.
    const hasMalformedKey =
      isUnauthenticated && (isUpgrade || isPost(request)) && !HEALTH_PATHS.includes(caller.path)
    if (!isSocket && !isCall(request, caller) && !hasMalformedKey)
      return this.#serveEndpoint(request, caller, inner)

    const admitted = new AdmittedRequest(request, caller, id)
    const { account } = caller
    admitted.surcharge = account && ((units) => this.#surcharge(account, units))

    const cost = this.#chargeRequest(request, admitted, isSocket)
    if (cost instanceof Promise) return cost.then((confirmed) => this.#serve(admitted, confirmed, inner))
    return this.#serve(admitted, cost, inner)
  }

  /** Checks the key and the origin of a request, and charges for its body or for the WebSocket that it opens. */
  #chargeRequest(request: HttpRequest, admitted: AdmittedRequest, isSocket: boolean): Charged {
    const { caller } = admitted
    if (this.#deps.accounts !== undefined && caller.account === undefined) return rejectedUnparsed(NO_KEY)

    const denial = caller.account && this.#checkOrigin(request, caller.account)
    if (denial !== undefined) return rejectedUnparsed(denial)
    if (isSocket) return this.#chargeSocket(admitted)

    const earlier = this.#rejectedAtGate.size === 0 ? undefined : this.#rejectedAtGate.get(request)
    return this.#charge(request.body, caller, earlier)
  }

  /** Responds to a charged request, either with its rejection or through `inner`, and records the outcome. */
  #serve(
    admitted: AdmittedRequest,
    cost: RequestCost,
    inner: HttpHandler<HandlerResponse>,
  ): HandlerResponse | Promise<HandlerResponse> {
    const { audit, clock } = this.#deps
    const { rejection } = cost
    if (rejection !== undefined)
      return this.#tarpit.pass(admitted.caller.address, this.#reject({ ...cost, rejection }, admitted))

    const usage = admitted.caller.account?.usage
    if (audit === undefined && usage === undefined) return inner(admitted)

    const startMs = audit && clock.nowMs()
    return mapResponse(inner(admitted), (response) => {
      if (startMs !== undefined)
        this.#record(cost, admitted, {
          transport: 'http',
          status: response.status,
          ms: Math.round(clock.nowMs() - startMs),
        })

      if (usage === undefined || 'upgrade' in response) return response
      if (isStream(response.body)) return { ...response, body: countStream(usage, response.body) }
      countResponse(usage, response.body)
      return response
    })
  }

  /** Serves a request that is neither a call nor a WebSocket, such as a health check or an operator endpoint. */
  #serveEndpoint(
    request: HttpRequest,
    caller: CallerIdentity,
    inner: HttpHandler<HandlerResponse>,
  ): HandlerResponse | Promise<HandlerResponse> {
    const { path, address } = caller

    // Serve the path of `--rpc-prefix` like `/`, to which `AdmittedRequest` rewrites the target.
    if (request.target === this.#options.rpcPrefix && !offersUpgrade(request, 'websocket'))
      return inner(new AdmittedRequest(request, caller, undefined))
    if (HEALTH_PATHS.includes(path)) return inner(request)

    // Always serve a CORS preflight, because a web page can read the error of its request only if the
    // preflight has passed.
    const response =
      this.#options.pages === 'all' || request.method === 'OPTIONS' ? inner(request) : notFound(request)
    return this.#deps.accounts === undefined ? response : this.#tarpit.pass(address, response)
  }

  /** Resolves the address, the account and the path of a request. */
  #callerOf(head: HttpHead): CallerIdentity {
    const { accounts } = this.#deps
    const address = this.#addressOf(head)
    const given = pathOf(head, this.#options.rpcPrefix, accounts !== undefined)
    if (accounts === undefined) return { address, account: undefined, path: given }

    const { key, path } = extractApiKey(head, given)
    return {
      address,
      account: key === undefined ? accounts.findByAddress(address) : accounts.findByKey(key),
      path,
    }
  }

  /** Returns the caller's request id. Generates one only if there is an audit log to record it. */
  #idOf(head: HttpHead): string | undefined {
    return extractRequestId(head) ?? (this.#deps.audit && `${this.#idPrefix}-${++this.#ids}`)
  }

  /**
   * Charges an account for a body or a WebSocket message. In a worker, the main thread may have to confirm
   * the cost first.
   *
   * @param rejected the rejection that the gate has already decided on
   */
  #charge(body: Uint8Array, { account }: CallerIdentity, rejected?: Rejection): Charged {
    const { sharedLimits, groupLimits, clock } = this.#deps
    const cost = charge(body, account, {
      costs: this.#options.costs,
      nowMs: clock.nowMs(),
      groupLimits,
      rejected,
    })

    if (account === undefined) return cost
    account.usage.requestBytes += body.length
    if (cost.rejection !== undefined) return this.#settle(account, cost)

    const confirming = sharedLimits?.confirm(account, { units: cost.units, isSocket: false })
    if (confirming === undefined) return this.#settle(account, cost)
    return confirming.then((rejection) =>
      this.#settle(
        account,
        rejection === undefined ? cost : { ...cost, units: unitsOfSize(body), rejection },
      ),
    )
  }

  /**
   * Adds a final cost to the usage counters and to the gateway group's bucket. Neither can be decreased
   * later, so call this only after any confirmation. The cost of a rejected request is also recorded for the
   * main thread, to which no confirmation has charged it.
   */
  #settle(account: Account, cost: RequestCost): RequestCost {
    account.usage.units += cost.units
    if (cost.rejection === undefined) account.usage.calls += cost.calls.length
    else this.#deps.sharedLimits?.spend(account, cost.units)
    this.#deps.groupLimits?.spend(account, cost.units)
    return cost
  }

  /** Charges for work that has already been done. If the bucket has too few tokens, it goes negative. */
  #surcharge(account: Account, units: number): void {
    // Refill the bucket first, which `waitMs` does as a side effect. A later refill would offset this cost
    // with idle time from before it.
    account.waitMs(0, this.#deps.clock.nowMs())
    account.pay(units)

    account.usage.units += units
    this.#deps.sharedLimits?.spend(account, units)
    this.#deps.groupLimits?.spend(account, units)
  }

  /** Charges for opening a WebSocket, unless its key is at its limit of WebSockets or over its rate. */
  #chargeSocket(request: AdmittedRequest): Charged {
    const { account } = request.caller
    const { sharedLimits, groupLimits } = this.#deps
    const cost = { calls: [], units: SOCKET_UNITS }
    if (account === undefined) return cost

    const sockets = account.sockets.size + (groupLimits?.socketsElsewhere(account) ?? 0)
    const isFull = sockets >= (account.terms.sockets ?? Infinity)
    const rejection = isFull ? NO_SOCKET : this.#checkRate(SOCKET_UNITS, account)
    if (rejection !== undefined) return rejectedUnparsed(rejection)

    account.pay(SOCKET_UNITS)
    if (sharedLimits === undefined) return this.#settle(account, cost)
    return this.#reserveSocket(request, account, sharedLimits).then((denial) =>
      denial === undefined ? this.#settle(account, cost) : rejectedUnparsed(denial),
    )
  }

  #checkRate(units: number, account: Account): Rejection | undefined {
    const { clock, groupLimits } = this.#deps
    return checkRateLimit(units, account, { nowMs: clock.nowMs(), groupLimits })
  }

  /** Checks a request's origin against its key's origins, with the gateway's as the default. */
  #checkOrigin(head: HttpHead, account: Account): Rejection | undefined {
    const { origin } = head.headers
    const { origins, socketOrigins } = this.#options
    const usesSocketOrigins = socketOrigins?.allows(origin) === true && offersUpgrade(head, 'websocket')
    return checkOrigin(origin, account, usesSocketOrigins ? socketOrigins : origins)
  }

  /**
   * Reserves a WebSocket with the main thread before it opens, so that the workers together cannot exceed
   * the key's limit. Returns the rejection, if there is one.
   */
  async #reserveSocket(
    request: HttpRequest,
    account: Account,
    sharedLimits: SharedLimits,
  ): Promise<Rejection | undefined> {
    // Add a placeholder to `account.sockets`. Like the entry of an open WebSocket, it is called if the key is
    // revoked.
    let isRevoked = false
    const reservation = (): void => {
      isRevoked = true
    }
    const end = (): void => {
      if (account.sockets.delete(reservation)) sharedLimits.socketsChanged(account)
    }
    account.sockets.add(reservation)

    const socketsElsewhere = this.#deps.groupLimits?.socketsElsewhere(account) ?? 0
    const rejection = await sharedLimits.confirm(account, {
      units: SOCKET_UNITS,
      isSocket: true,
      socketsElsewhere,
    })
    if (rejection !== undefined || isRevoked) {
      end()
      return rejection ?? NO_KEY
    }

    this.#opening.set(request, end)
    this.#deps.clock.after(OPENING_MS, end)
    return undefined
  }

  /** Records a rejected HTTP request, and builds its response. */
  #reject(cost: Rejected, request: Pick<AdmittedRequest, 'caller' | 'id'>): HttpResponse<string> {
    const { status, waitMs } = cost.rejection
    this.#record(cost, request, { transport: 'http', status })

    const headers: Record<string, string> = {}
    // Add a leading zero. Without it, ethers 6.17 reads the seconds as milliseconds and uses up its retries at
    // once.
    if (waitMs !== undefined) headers['retry-after'] = `0${Math.ceil(waitMs / 1_000)}`
    if (status === NO_KEY.status) headers['www-authenticate'] = 'Bearer'
    if (request.id !== undefined) headers['x-request-id'] = request.id
    return json(status, encodeRejection(cost.rejection, cost.body), headers)
  }

  /** Passes a request to the audit log and, if it was rejected, counts it in the metrics and the key's usage. */
  #record(
    cost: RequestCost,
    { id, caller: { account, address } }: Pick<AdmittedRequest, 'caller' | 'id'>,
    outcome: Pick<AuditedRequest, 'transport' | 'status' | 'ms'>,
  ): void {
    this.#deps.audit?.request({ id, address, key: account?.name, ...outcome }, cost)
    if (cost.rejection === undefined) return

    const { reason } = cost.rejection
    this.#deps.metrics.requestsDenied.add(1, { reason })
    this.#deps.metrics.countRetry(errorText('null', cost.rejection.error))
    if (account !== undefined && reason !== 'key') account.usage.rejections[reason]++
  }
}

/** The cost of a request. It is a promise if the main thread has to confirm it. */
type Charged = RequestCost | Promise<RequestCost>
type Rejected = RequestCost & { readonly rejection: Rejection }

/** Returns the cost of a request that is rejected without parsing its body, which is zero. */
function rejectedUnparsed(rejection: Rejection): Rejected {
  return { calls: [], units: 0, rejection }
}

/** Wraps the send functions of a WebSocket, so that they count the bytes of each response. */
function countSent(usage: Usage, socket: ServedWebSocket): Pick<ServedWebSocket, 'send' | 'sendStream'> {
  return {
    send(...messages) {
      for (const message of messages) countResponse(usage, message)
      socket.send(...messages)
    },
    sendStream: (message) => socket.sendStream(countStream(usage, message)),
  }
}

function isCall(head: HttpHead, { path }: CallerIdentity): boolean {
  return isPost(head) && path === '/'
}

function hasShortBody({ headers }: HttpHead): boolean {
  return (
    headers['transfer-encoding'] === undefined &&
    Number(headers['content-length'] ?? 0) <= UNMETERED_BODY_BYTES_MAX
  )
}

/**
 * Applies `change` to a response, synchronously unless the response is a promise. It avoids `await`, because
 * a WebSocket must be open and counted before the next request with its key is checked.
 */
function mapResponse(
  response: HandlerResponse | Promise<HandlerResponse>,
  change: (response: HandlerResponse) => HandlerResponse,
): HandlerResponse | Promise<HandlerResponse> {
  return response instanceof Promise ? response.then(change) : change(response)
}
