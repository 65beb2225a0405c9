/**
 * Authentication and rate-limiting middleware for the public port (docs/operations/security.md). It resolves the account of
 * each request and WebSocket, charges that account, assigns a request id and writes the audit log. Without
 * API keys and an audit log it parses no body.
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
/** Health checks are never delayed, because a load balancer may share its address with a flooding caller. */
const HEALTH_PATHS: readonly string[] = ['/', '/live', '/ready']
/** RFC 6455 §7.4.1. */
const POLICY_VIOLATION = 1008
const SOCKET_UNITS = 10
/** How long an admitted WebSocket counts without having opened, in case its caller has disconnected. */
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
  /** Set if other processes serve the same port. */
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
   * Requests that bypassed the inner gate because they could not pay. They stay rejected even if the bucket
   * has refilled when the body arrives.
   */
  readonly #unpaid = new TransientMap<HttpHead, Rejection>()
  /** For each WebSocket that is being opened, the function that ends its reservation. */
  readonly #opening = new WeakMap<HttpRequest, () => void>()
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
   * Wraps the gate so that a request that cannot pay takes no slot in `inner`. If its body is short, it
   * proceeds to the handler, which may delay the rejection.
   */
  gate(inner: HttpGate): HttpGate {
    if (this.#deps.accounts === undefined) return inner
    const inside = new TransientMap<HttpHead, HttpHead>()
    return {
      enter: (head) => {
        const { method, headers } = head
        const caller = this.#callerOf(head)
        const account = isCall(head, caller) ? caller.account : undefined
        const rejection =
          account === undefined ? NO_KEY : (this.#checkOrigin(head, account) ?? this.#checkRate(1, account))
        if (rejection !== undefined) {
          if (!isShort(head)) return this.#reject(unread(rejection), { caller, id: this.#idOf(head) })
          if (isCall(head, caller)) this.#unpaid.set(head, rejection)
          return undefined
        }
        const known = { method, target: '/', headers, remote: remoteOf(head, account) }
        const verdict = inner.enter(known)
        if (verdict === undefined || verdict instanceof Promise) inside.set(head, known)
        return verdict
      },
      grown(head, bodyBytes) {
        const known = inside.get(head)
        return known && inner.grown?.(known, bodyBytes)
      },
      arrived(head, body) {
        const known = inside.get(head)
        if (known !== undefined) inner.arrived?.(known, body)
      },
      isShort: (wantedBytes) => inner.isShort?.(wantedBytes) ?? true,
      shed: () => inner.shed?.(),
      left: (head) => {
        const known = inside.get(head)
        inside.delete(head)
        if (known === undefined) this.#unpaid.delete(head)
        else inner.left(known)
      },
    }
  }

  handler(inner: HttpHandler<HandlerResponse>): HttpHandler<HandlerResponse> {
    const { accounts, audit } = this.#deps
    const isOpen = accounts === undefined && audit === undefined
    return (request) => {
      const id = this.#idOf(request)
      const response = isOpen && request.target === '/' ? inner(request) : this.#admit(request, id, inner)
      return id === undefined ? response : after(response, (late) => withHeader(late, 'x-request-id', id))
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
    const revoke = (): void => {
      isRevoked = true
      socket.close(POLICY_VIOLATION, 'the API key was removed or changed')
    }
    const passes = (message: Uint8Array, cost: RequestCost): boolean => {
      this.#record(cost, request, { transport: 'websocket' })
      if (cost.rejection === undefined) return true
      const text = encodeRejection(cost.rejection, cost.body)
      if (text !== '') socket.send([text])
      if (this.#tarpit.isFlooding(address) || message.length > UNMETERED_BODY_BYTES_MAX)
        socket.pauseReads?.(this.#tarpit.delayMs())
      return false
    }
    account?.sockets.add(revoke)
    if (account !== undefined) this.#deps.groupLimits?.socketOpened(account)
    const endReservation = this.#opening.get(request)
    endReservation?.()
    const backlog = { session: 0, unconfirmed: 0 }
    const addBacklog = (of: keyof typeof backlog, bytes: number): void => {
      backlog[of] += bytes
      if (!isLost) socket.setBacklog?.(backlog.session + backlog.unconfirmed)
    }
    let last: Promise<void> | undefined
    const receive = (message: Uint8Array, take: (message: Uint8Array) => void): void => {
      const cost = this.#charge(message, request.caller)
      if (backlog.unconfirmed === 0 && !(cost instanceof Promise))
        return void (passes(message, cost) && take(message))
      // Messages keep their order while the primary confirms their cost.
      const bytes = message.length + MESSAGE_OVERHEAD_BYTES
      addBacklog('unconfirmed', bytes)
      last = Promise.all([cost, last]).then(([confirmed]) => {
        if (!isRevoked && passes(message, confirmed)) take(message)
        addBacklog('unconfirmed', -bytes)
      })
    }
    const guarded: ServedWebSocket = {
      ...socket,
      ...(account && countSent(account.usage, socket)),
      setBacklog: (bytes) => addBacklog('session', bytes - backlog.session),
      onMessage: (take) => socket.onMessage((message) => isRevoked || receive(message, take)),
      onLost: (lost) =>
        socket.onLost(() => {
          isLost = true
          // A caller may close right after it has sent a transaction, whose cost is still being confirmed.
          if (backlog.unconfirmed === 0) lost()
          else void last?.then(lost)
          if (account?.sockets.delete(revoke)) this.#deps.sharedLimits?.socketsChanged(account)
        }),
    }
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
    return [
      guarded,
      {
        ...deps,
        handle: handleMessage,
        forwardLists: request.forwardLists,
        rangeBlocks: () => request.sizes?.rangeBlocks,
        charge: async (body) => (await this.#charge(body, request.caller)).rejection?.error,
      },
    ]
  }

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
    // A path that does not have the form of a key is most likely a truncated one.
    const hasMalformedKey =
      isUnauthenticated && (isUpgrade || isPost(request)) && !HEALTH_PATHS.includes(caller.path)
    if (!isSocket && !isCall(request, caller) && !hasMalformedKey)
      return this.#serveEndpoint(request, caller, inner)
    const admitted = new AdmittedRequest(request, caller, id)
    const { account } = caller
    admitted.surcharge = account && ((units) => this.#surcharge(account, units))
    const denial = isUnauthenticated ? NO_KEY : caller.account && this.#checkOrigin(request, caller.account)
    const cost = denial
      ? unread(denial)
      : isSocket
        ? this.#chargeSocket(admitted)
        : this.#charge(request.body, caller, this.#unpaid.size === 0 ? undefined : this.#unpaid.get(request))
    return cost instanceof Promise
      ? cost.then((confirmed) => this.#serve(admitted, confirmed, inner))
      : this.#serve(admitted, cost, inner)
  }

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
    return after(inner(admitted), (response) => {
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

  #serveEndpoint(
    request: HttpRequest,
    caller: CallerIdentity,
    inner: HttpHandler<HandlerResponse>,
  ): HandlerResponse | Promise<HandlerResponse> {
    const { path, address } = caller
    if (request.target === this.#options.rpcPrefix && !offersUpgrade(request, 'websocket'))
      return inner(new AdmittedRequest(request, caller, undefined))
    if (HEALTH_PATHS.includes(path)) return inner(request)
    // A page learns why its request fails only if the preflight passes.
    const response =
      this.#options.pages === 'all' || request.method === 'OPTIONS' ? inner(request) : notFound(request)
    return this.#deps.accounts === undefined ? response : this.#tarpit.pass(address, response)
  }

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

  /** Counts a cost once it is final, because neither the counters nor the group can take it back. */
  #settle(account: Account, cost: RequestCost): RequestCost {
    account.usage.units += cost.units
    if (cost.rejection === undefined) account.usage.calls += cost.calls.length
    else this.#deps.sharedLimits?.spend(account, cost.units)
    this.#deps.groupLimits?.spend(account, cost.units)
    return cost
  }

  /** Charges for work that has been done. What the bucket lacks becomes a debt. */
  #surcharge(account: Account, units: number): void {
    account.waitMs(0, this.#deps.clock.nowMs()) // a later refill would cover the cost with time that has passed
    account.pay(units)
    account.usage.units += units
    this.#deps.sharedLimits?.spend(account, units)
    this.#deps.groupLimits?.spend(account, units)
  }

  #chargeSocket(request: AdmittedRequest): Charged {
    const { account } = request.caller
    const { sharedLimits, groupLimits } = this.#deps
    const cost = { calls: [], units: SOCKET_UNITS }
    if (account === undefined) return cost
    const sockets = account.sockets.size + (groupLimits?.socketsElsewhere(account) ?? 0)
    const isFull = sockets >= (account.terms.sockets ?? Infinity)
    const rejection = isFull ? NO_SOCKET : this.#checkRate(SOCKET_UNITS, account)
    if (rejection !== undefined) return unread(rejection)
    account.pay(SOCKET_UNITS)
    if (sharedLimits === undefined) return this.#settle(account, cost)
    return this.#reserveSocket(request, account, sharedLimits).then((denial) =>
      denial === undefined ? this.#settle(account, cost) : unread(denial),
    )
  }

  #checkRate(units: number, account: Account): Rejection | undefined {
    const { clock, groupLimits } = this.#deps
    return checkRateLimit(units, account, { nowMs: clock.nowMs(), groupLimits })
  }

  #checkOrigin(head: HttpHead, account: Account): Rejection | undefined {
    const { origin } = head.headers
    const { origins, socketOrigins } = this.#options
    const isDefault = socketOrigins?.allows(origin) === true && offersUpgrade(head, 'websocket')
    return checkOrigin(origin, account, isDefault ? socketOrigins : origins)
  }

  /** Counts a WebSocket in all processes before it opens, so that they cannot exceed the key's limit together. */
  async #reserveSocket(
    request: HttpRequest,
    account: Account,
    sharedLimits: SharedLimits,
  ): Promise<Rejection | undefined> {
    let isRevoked = false
    const reservation = (): void => void (isRevoked = true)
    const end = (): void => void (account.sockets.delete(reservation) && sharedLimits.socketsChanged(account))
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

  #reject(cost: Rejected, request: Pick<AdmittedRequest, 'caller' | 'id'>): HttpResponse<string> {
    const { status, waitMs } = cost.rejection
    this.#record(cost, request, { transport: 'http', status })
    return json(status, encodeRejection(cost.rejection, cost.body), {
      // Without the leading zero, ethers 6.17 reads the seconds as milliseconds and uses up its retries at
      // once.
      ...(waitMs !== undefined && { 'retry-after': `0${Math.ceil(waitMs / 1_000)}` }),
      ...(status === NO_KEY.status && { 'www-authenticate': 'Bearer' }),
      ...(request.id !== undefined && { 'x-request-id': request.id }),
    })
  }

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

/** A promise while the primary confirms the cost. */
type Charged = RequestCost | Promise<RequestCost>
type Rejected = RequestCost & { readonly rejection: Rejection }

function unread(rejection: Rejection): Rejected {
  return { calls: [], units: 0, rejection }
}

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

function isShort({ headers }: HttpHead): boolean {
  return (
    headers['transfer-encoding'] === undefined &&
    Number(headers['content-length'] ?? 0) <= UNMETERED_BODY_BYTES_MAX
  )
}

/**
 * Avoids `await`, because a WebSocket must be open and counted before the next request with its key is
 * checked.
 */
function after(
  response: HandlerResponse | Promise<HandlerResponse>,
  change: (response: HandlerResponse) => HandlerResponse,
): HandlerResponse | Promise<HandlerResponse> {
  return response instanceof Promise ? response.then(change) : change(response)
}
