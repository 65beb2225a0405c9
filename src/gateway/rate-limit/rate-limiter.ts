/**
 * Rate limiter: checks a JSON-RPC body against the allowed methods and the token bucket of the caller's
 * *account*, which stands for one API key or one address without a key. It charges the body's cost in
 * *units*, each of which takes one token.
 *
 * A body is accepted or rejected as a whole. Routing only scans most bodies for method names, but a crafted
 * body can mislead that scan. So the body is fully parsed here, as a replica would parse it.
 */
import { asMessage, callsIn, rejectionTexts } from '#ethereum/rpc/server/response-texts.ts'
import type { OriginList } from '#base/lib/origins.ts'
import { type Body, type Call, readBody } from '#ethereum/rpc/server/envelope.ts'
import { CODE, errorText, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { Account } from './token-bucket.ts'
import { type Costs, FORWARDED_COST } from './costs.ts'
import type { GroupLimits } from './group-limits.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { ruleNameOf } from '#ethereum/rpc/methods/effects.ts'

/** Every `UNIT_BYTES` bytes of a body cost one extra unit. */
const UNIT_BYTES = 4_096

/** Why a request is rejected, with its HTTP status, its JSON-RPC error, and the time after which a retry may pass. */
export interface Rejection {
  readonly reason: 'key' | 'method' | 'origin' | 'rate' | 'sockets'
  readonly status: number
  readonly error: RpcError
  readonly waitMs?: number
}

/** The calls of a request, the units that it was charged, and its rejection if there is one. */
export interface RequestCost {
  /** Undefined if the body was not parsed. */
  readonly body?: Body | undefined
  readonly calls: readonly Call[]
  readonly units: number
  readonly rejection?: Rejection | undefined
}

export const NO_KEY: Rejection = {
  reason: 'key',
  status: 401,
  error: {
    code: CODE.invalidRequest,
    message: 'missing or invalid API key: send it as the path, in X-Api-Key, or as a bearer token',
  },
}

export const NO_SOCKET: Rejection = {
  reason: 'sockets',
  status: 429,
  waitMs: 1_000,
  error: retryError('key_connections'),
}

interface RateContext {
  readonly nowMs: number
  readonly groupLimits: GroupLimits | undefined
}

interface ChargeOptions extends RateContext {
  readonly costs: Costs
  /** Set if the request was already rejected before its body arrived. */
  readonly rejected?: Rejection | undefined
}

/**
 * Parses a body, decides whether the account may send it, and charges the account. A rejected body is charged
 * only for its size.
 *
 * @param account undefined if the gateway uses no API keys
 */
export function charge(bytes: Uint8Array, account: Account | undefined, options: ChargeOptions): RequestCost {
  const { costs, rejected } = options
  const body = readBody(bytes)
  const items = body.kind === 'calls' ? body.items : []
  const calls = callsIn(items).map(withCanonicalName)

  // Count one unit for each item, even an invalid one, and then add the rest of each valid call's cost. A
  // cost is listed by method, or as `METHOD:NAME` for one subscription (`ruleNameOf`). An unlisted method
  // costs more than one unit only if the key names it as one to forward to a node.
  const ofBytes = unitsOfSize(bytes)
  let units = ofBytes + Math.max(1, items.length)
  for (const call of calls) {
    const { method } = call
    const listed = costs.get(ruleNameOf(call)) ?? costs.get(method)
    const cost = listed ?? (account?.terms.forwardMethods?.includes(method) ? FORWARDED_COST : 1)
    units += cost - 1
  }

  const rejection =
    account && (forbidden(calls, account) ?? checkRateLimit(units, account, options) ?? rejected)
  // Charge a rejected body for its size, because parsing a large one would otherwise cost the caller nothing.
  if (rejection !== undefined) units = ofBytes
  account?.pay(units)
  return { body, calls, units, rejection }
}

/**
 * Returns the part of a body's cost that depends on its size, which is charged even if the body is rejected.
 */
export function unitsOfSize({ length }: Uint8Array): number {
  return Math.floor(length / UNIT_BYTES)
}

/** Gives a call to subscribe or unsubscribe its usual method name, because geth accepts several spellings. */
function withCanonicalName(call: Call): Call {
  return call.method.endsWith('subscribe') ? { ...call, method: ruleNameOf({ method: call.method }) } : call
}

/** Returns the rejection for the first call that the account's key does not allow, or undefined. */
function forbidden(calls: readonly Call[], account: Account): Rejection | undefined {
  const method = calls.find((call) => !account.allows(ruleNameOf(call)))?.method.slice(0, 64)
  if (method === undefined) return undefined
  const message = `the method ${method} is not allowed for this API key`
  return { reason: 'method', status: 403, error: { code: CODE.methodNotFound, message } }
}

/**
 * Checks the `Origin` of a request. A key's origins replace the gateway's, and also exclude requests without the
 * header.
 */
export function checkOrigin(
  origin: string | undefined,
  { origins }: Account,
  ofGateway: OriginList,
): Rejection | undefined {
  const isAllowed =
    origins === undefined ? origin === undefined || ofGateway.allows(origin) : origins.allows(origin)
  if (isAllowed) return undefined

  const message =
    origin === undefined
      ? 'this API key is restricted to certain origins, but the request has no Origin header'
      : `the origin ${origin.slice(0, 128)} is not allowed for this API key`
  return { reason: 'origin', status: 403, error: { code: CODE.invalidRequest, message } }
}

/** Returns a rejection if the account's bucket, or that of its gateway group, has too few tokens for `units`. */
export function checkRateLimit(
  units: number,
  account: Account,
  { nowMs, groupLimits }: RateContext,
): Rejection | undefined {
  const waitMs = Math.max(account.waitMs(units, nowMs), groupLimits?.waitMs(account, units, nowMs) ?? 0)
  return waitMs === 0 ? undefined : overRate(account, waitMs)
}

/** Builds the rejection for an account that is over its rate. */
export function overRate(account: Account, waitMs: number): Rejection {
  const error = retryError('key_rate', `this API key is limited to ${account.terms.rate} units per second`)
  return { reason: 'rate', status: 429, waitMs, error }
}

/** Encodes the error response for each call of a body, with the call's id. Notifications get none. */
export function encodeRejection({ error }: Rejection, body: Body | undefined): string {
  if (body?.kind !== 'calls') return errorText('null', error)
  return (asMessage(rejectionTexts(body.items, error), body.batch) as readonly string[]).join('')
}
