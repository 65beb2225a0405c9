/**
 * Authentication and rate-limiting middleware for the public port (docs/edge.md). It resolves the account of
 * each request and WebSocket, charges that account, assigns a request id and writes the audit log. Without
 * API keys and an audit log it parses no body.
 */
import type { SocketParts } from '#rpc/subscriptions/socket/socket-session.ts'
import { toHex } from '#lib/bytes.ts'
import { createClientFinder } from '#lib/fairness/client-of.ts'
import { assert } from '#lib/assert.ts'
import { TransientMap } from '#lib/transient-map.ts'
import type { Clock } from '#io/clock.ts'
import {
  type HttpGate,
  type HttpHandler,
  type HttpHead,
  type HttpRequest,
  type HttpResponse,
  type HttpUpgrade,
  offersUpgrade,
} from '#io/net/http.ts'
import type { ServedWebSocket } from '#io/net/web-socket.ts'
import type { Random } from '#io/random.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { json, withHeader } from '#rpc/http.ts'
import type { Accounts } from './accounts.ts'
import type { Audit, Visit } from './audit.ts'
import { Admitted, type Caller, keyIn, pathOf, remoteOf, requestIdIn } from './caller.ts'
import type { Costs } from './costs.ts'
import { Tarpit } from './tarpit.ts'
import { type Bill, charge, NO_KEY, NO_SOCKET, overRate, type Refusal, refusalText } from './toll.ts'

/** Largest body that is still read when its API key is unknown or out of quota. */
const UNMETERED_BODY_BYTES_MAX = 4_096
/** Health checks are never delayed, because a load balancer may share its address with a flooding caller. */
const HEALTH_PAGES: readonly string[] = ['/', '/live', '/ready']
const NOT_FOUND = {
  ...{ status: 404, headers: { 'content-type': 'text/plain' } },
  body: 'not found: operator endpoints are served on --admin-port',
}
/** RFC 6455 §7.4.1. */
const POLICY_VIOLATION = 1008
const SOCKET_UNITS = 10

type Answer = HttpResponse | HttpUpgrade

export interface GuardOptions {
  readonly costs: Costs
  readonly trustedProxies: readonly string[]
  /** `public` hides the operator endpoints. */
  readonly pages: 'all' | 'public'
}

export interface GuardParts {
  /** Undefined if the gateway requires no API key. */
  readonly accounts: Accounts | undefined
  readonly audit: Audit | undefined
  readonly clock: Clock
  readonly random: Random
  readonly metrics: Pick<GatewayMetrics, 'requestsDenied'>
}

/**
 * Enforces API keys, allowed methods and rate limits by wrapping the gateway's HTTP gate, its HTTP handler
 * and its WebSockets.
 */
export class Guard {
  readonly #options: GuardOptions
  readonly #parts: GuardParts
  readonly #addressOf: (head: HttpHead) => string
  readonly #tarpit: Tarpit
  readonly #idPrefix: string
  /**
   * Requests that bypassed the inner gate because they could not pay. They stay rejected even if the bucket
   * has refilled when the body arrives.
   */
  readonly #unpaid = new TransientMap<HttpHead, Refusal>()
  #ids = 0

  constructor(options: GuardOptions, parts: GuardParts) {
    const addressOf = createClientFinder(options.trustedProxies)
    assert(addressOf !== undefined, 'the gate has already validated the trusted proxies')
    this.#addressOf = addressOf
    this.#options = options
    this.#parts = parts
    this.#tarpit = new Tarpit(parts.clock)
    this.#idPrefix = toHex(parts.random.bytes(6)).slice(2)
  }

  /**
   * Wraps the gate so that a request that cannot pay takes no slot in `inner`. If its body is short, it
   * proceeds to the handler, which may delay the rejection.
   */
  gate(inner: HttpGate): HttpGate {
    if (this.#parts.accounts === undefined) return inner
    const inside = new TransientMap<HttpHead, HttpHead>()
    return {
      enter: (head) => {
        const { method, headers } = head
        const caller = this.#callerOf(head)
        const account = isCall(head, caller) ? caller.account : undefined
        const refusal = account === undefined ? NO_KEY : overRate(1, account, this.#parts.clock.nowMs())
        if (refusal !== undefined) {
          if (!isShort(head)) return this.#refuse(unread(refusal), { caller, id: this.#idOf(head) })
          if (isCall(head, caller)) this.#unpaid.set(head, refusal)
          return undefined
        }
        const known = { method, target: '/', headers, remote: remoteOf(head, account) }
        const refused = inner.enter(known)
        if (refused === undefined) inside.set(head, known)
        return refused
      },
      grown(head, bodyBytes) {
        const known = inside.get(head)
        return known && inner.grown?.(known, bodyBytes)
      },
      left: (head) => {
        const known = inside.get(head)
        inside.delete(head)
        if (known === undefined) this.#unpaid.delete(head)
        else inner.left(known)
      },
    }
  }

  handler(inner: HttpHandler<Answer>): HttpHandler<Answer> {
    const { accounts, audit } = this.#parts
    const isOpen = accounts === undefined && audit === undefined
    return (request) => {
      const id = this.#idOf(request)
      const answer = isOpen && request.target === '/' ? inner(request) : this.#admit(request, id, inner)
      return id === undefined ? answer : after(answer, (late) => withHeader(late, 'x-request-id', id))
    }
  }

  /**
   * Charges each message on a WebSocket that `handler` has admitted, and pauses reading from a flooding
   * caller.
   */
  socket(request: HttpRequest, socket: ServedWebSocket, parts: SocketParts): [ServedWebSocket, SocketParts] {
    if (!(request instanceof Admitted)) return [socket, parts]
    const { account, address } = request.caller
    let isRevoked = false
    const revoke = (): void => {
      isRevoked = true
      socket.close(POLICY_VIOLATION, 'the API key was removed or changed')
    }
    const passes = (message: Uint8Array): boolean => {
      const bill = this.#charge(message, request.caller)
      this.#record(bill, request, { over: 'websocket' })
      if (bill.refusal === undefined) return true
      const text = refusalText(bill.refusal, bill.body)
      if (text !== '') socket.send([text])
      if (this.#tarpit.isFlooding(address) || message.length > UNMETERED_BODY_BYTES_MAX)
        socket.rest?.(this.#tarpit.delayMs())
      return false
    }
    account?.sockets.add(revoke)
    const guarded: ServedWebSocket = {
      ...socket,
      onMessage: (take) => socket.onMessage((message) => !isRevoked && passes(message) && take(message)),
      onLost: (lost) =>
        socket.onLost(() => {
          account?.sockets.delete(revoke)
          lost()
        }),
    }
    const answer: SocketParts['answer'] = (body, asker) =>
      parts.answer(body, Object.assign(asker, { isPrivate: request.isPrivate }))
    return [
      guarded,
      { ...parts, answer, charge: (body) => this.#charge(body, request.caller).refusal?.error },
    ]
  }

  #admit(request: HttpRequest, id: string | undefined, inner: HttpHandler<Answer>): Answer | Promise<Answer> {
    const { accounts, audit, clock } = this.#parts
    const caller = this.#callerOf(request)
    const isSocket = request.method === 'GET' && caller.path === '/' && offersUpgrade(request, 'websocket')
    if (!isSocket && !isCall(request, caller)) return this.#page(request, caller, inner)
    const admitted = new Admitted(request, caller, id)
    const isStranger = accounts !== undefined && caller.account === undefined
    const bill = isStranger
      ? unread(NO_KEY)
      : isSocket
        ? this.#chargeSocket(caller)
        : this.#charge(request.body, caller, this.#unpaid.size === 0 ? undefined : this.#unpaid.get(request))
    const { refusal } = bill
    if (refusal !== undefined)
      return this.#tarpit.pass(caller.address, this.#refuse({ ...bill, refusal }, admitted))
    if (audit === undefined) return inner(admitted)
    const startMs = clock.nowMs()
    return after(inner(admitted), (answer) => {
      this.#record(bill, admitted, {
        over: 'http',
        status: answer.status,
        ms: Math.round(clock.nowMs() - startMs),
      })
      return answer
    })
  }

  #page(
    request: HttpRequest,
    { path, address }: Caller,
    inner: HttpHandler<Answer>,
  ): Answer | Promise<Answer> {
    if (HEALTH_PAGES.includes(path)) return inner(request)
    const answer = this.#options.pages === 'all' ? inner(request) : NOT_FOUND
    return this.#parts.accounts === undefined ? answer : this.#tarpit.pass(address, answer)
  }

  #callerOf(head: HttpHead): Caller {
    const { accounts } = this.#parts
    const address = this.#addressOf(head)
    if (accounts === undefined) return { address, account: undefined, path: pathOf(head.target) }
    const { key, path } = keyIn(head)
    return { address, account: key === undefined ? accounts.ofAddress(address) : accounts.ofKey(key), path }
  }

  /** Returns the caller's request id. Generates one only if there is an audit log to record it. */
  #idOf(head: HttpHead): string | undefined {
    return requestIdIn(head) ?? (this.#parts.audit && `${this.#idPrefix}-${++this.#ids}`)
  }

  #charge(body: Uint8Array, { account }: Caller, refused?: Refusal): Bill {
    return charge(body, account, { costs: this.#options.costs, nowMs: this.#parts.clock.nowMs(), refused })
  }

  #chargeSocket({ account }: Caller): Bill {
    const isFull = account !== undefined && account.sockets.size >= (account.terms.sockets ?? Infinity)
    const refusal = isFull ? NO_SOCKET : account && overRate(SOCKET_UNITS, account, this.#parts.clock.nowMs())
    if (refusal !== undefined) return unread(refusal)
    account?.pay(SOCKET_UNITS, 0)
    return { calls: [], units: SOCKET_UNITS }
  }

  #refuse(bill: Refused, request: Pick<Admitted, 'caller' | 'id'>): HttpResponse<string> {
    const { status, waitMs } = bill.refusal
    this.#record(bill, request, { over: 'http', status })
    return json(status, refusalText(bill.refusal, bill.body), {
      // Without the leading zero, ethers 6.17 reads the seconds as milliseconds and uses up its retries at
      // once.
      ...(waitMs !== undefined && { 'retry-after': `0${Math.ceil(waitMs / 1_000)}` }),
      ...(status === NO_KEY.status && { 'www-authenticate': 'Bearer' }),
      ...(request.id !== undefined && { 'x-request-id': request.id }),
    })
  }

  #record(
    bill: Bill,
    { id, caller: { account, address } }: Pick<Admitted, 'caller' | 'id'>,
    outcome: Pick<Visit, 'over' | 'status' | 'ms'>,
  ): void {
    this.#parts.audit?.request({ id, address, key: account?.name, ...outcome }, bill)
    if (bill.refusal === undefined) return
    this.#parts.metrics.requestsDenied.add(1, { reason: bill.refusal.reason })
    if (account !== undefined) account.usage.refusals++
  }
}

type Refused = Bill & { readonly refusal: Refusal }

function unread(refusal: Refusal): Refused {
  return { calls: [], units: 0, refusal }
}

function isCall({ method }: HttpHead, { path }: Caller): boolean {
  return method === 'POST' && path === '/'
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
  answer: Answer | Promise<Answer>,
  change: (answer: Answer) => Answer,
): Answer | Promise<Answer> {
  return answer instanceof Promise ? answer.then(change) : change(answer)
}
