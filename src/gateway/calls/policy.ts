/**
 * The forwarding policy: which of the methods, tracers and subscriptions that only nodes have a caller may use.
 *
 * The pass-through table sets the defaults. The gateway's lists and those of the caller's API key add to them, and
 * a denial in either wins. Wildcards enable only what is in the table, and never JavaScript or unbounded work. A denial
 * goes by what a method does (ethereum/rpc/methods/effects.ts). It also applies to the methods that Drover serves, except
 * that a bare `*` leaves those alone.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { isOwnSubscription } from '#ethereum/rpc/decode/subscription.ts'
import { methodNotFound } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { hasTrait, methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { forbiddenBecause, hasForbiddenParams } from '#ethereum/rpc/pass-through/forbidden.ts'
import {
  CLIENT_SUBSCRIPTIONS,
  CLIENT_TRACERS,
  PASS_THROUGH,
  REPLICA_TRACERS,
  type ForwardLists,
} from '#ethereum/rpc/pass-through/table.ts'
import { clientTracersOf, unknownTracerError } from '#ethereum/rpc/pass-through/tracers.ts'
import { unknownMethod } from '#ethereum/rpc/methods/unknown-method.ts'
import { matches, restricts, ruleNameOf, SUBSCRIPTIONS } from '#ethereum/rpc/methods/effects.ts'
import { UNBOUNDED_CALLS } from '#ethereum/rpc/node-load/bounds.ts'

/** The name that stands for all JavaScript tracers in the lists. */
const JS_TRACERS = 'jsTracers'
const DENIED = 'it is denied by --deny-methods'
/** The prefix of a subscription's name in the lists. */
const SUBSCRIPTION = 'eth_subscribe:'
/** The name of a tracer that a node may have built in. */
const TRACER_NAME = /^[a-z\d]{1,58}Tracer$/i

/** The methods that only read, and that only a node serves. */
const SELECTABLE: ReadonlySet<string> = new Set([
  ...PASS_THROUGH.keys(),
  ...['debug_intermediateRoots', 'debug_traceBadBlock', 'eth_pendingTransactions'],
  ...Object.entries(METHODS).flatMap(([name, { where, repeatable }]) =>
    where === 'master' && repeatable ? name : [],
  ),
])

/**
 * Returns the error for a call that the caller may not make, or undefined.
 *
 * @param lists those of the gateway, and of the caller's API key
 */
export function forwardingError(
  call: Pick<Call, 'method' | 'params'>,
  lists: readonly ForwardLists[],
): RpcError | undefined {
  const error = methodError(call, lists)
  if (error !== undefined) return error
  for (const name of clientTracersOf(call)) {
    const rejection = tracerError(name, lists)
    if (rejection !== undefined) return rejection
  }
  return undefined
}

function methodError(
  call: Pick<Call, 'method' | 'params'>,
  lists: readonly ForwardLists[],
): RpcError | undefined {
  const { method, params } = call
  const isUnlisted = methodOf(method) === undefined
  if (isUnlisted && forbiddenBecause(method) !== undefined) return unknownMethod(call)
  const isServed = !isUnlisted && !SELECTABLE.has(method)
  if (isDenied(method, lists, isServed ? '*' : undefined)) return unavailable(method, DENIED)
  if (isServed) return undefined
  // Most unlisted names exist nowhere, so they get geth's error to the letter.
  if (isUnlisted) return isNamed(method, lists) ? undefined : methodNotFound(method)
  if (PASS_THROUGH.get(method)?.off !== undefined && !isSelected(method, lists))
    return unavailable(method, `it is off by default, enable it with --forward-methods ${method}`)
  // A master rejects parameters by name too, but an upstream might not.
  if (!Array.isArray(params))
    return params == null || !PASS_THROUGH.has(method)
      ? undefined
      : { code: CODE.invalidParams, message: 'non-array args' }
  if (!hasForbiddenParams(method, params)) return undefined
  return {
    code: CODE.invalidParams,
    message: `too many arguments: ${method} may not write a file on the node`,
  }
}

/** geth's wording comes first, because programs match on it. */
function unavailable(method: string, why: string): RpcError {
  const { code, message } = methodNotFound(method)
  return { code, message: `${message}: ${why}` }
}

function tracerError(name: string, lists: readonly ForwardLists[]): RpcError | undefined {
  const builtIn = CLIENT_TRACERS.get(name)
  const isNative =
    builtIn === undefined ? TRACER_NAME.test(name) && isNamed(name, lists) : !builtIn.isJavaScript
  const hasName = isNative || builtIn !== undefined
  const denied = (what: string) => ({ code: CODE.server, message: `${what} denied by --deny-methods` })
  if (hasName && isDenied(name, lists)) return denied(`the tracer ${name} is`)
  if (isNative) return undefined
  if (isDenied(JS_TRACERS, lists)) return unknownTracerError(name) ?? denied('JavaScript tracers are')
  if (isNamed(JS_TRACERS, lists) || (hasName && isNamed(name, lists))) return undefined
  const message = `JavaScript tracers are off by default: enable them with --forward-methods ${JS_TRACERS}, for the gateway or an API key`
  return unknownTracerError(name) ?? { code: CODE.server, message }
}

/** Returns whether a caller may open this subscription of a node. */
export function isForwardedSubscription(name: string, lists: readonly ForwardLists[]): boolean {
  const entry = `${SUBSCRIPTION}${name}`
  return (CLIENT_SUBSCRIPTIONS.has(name) || isNamed(entry, lists)) && !isDenied(entry, lists)
}

/** Returns the error for a subscription or a filter of Drover's own that the lists deny, or undefined. */
export function denialOf(
  call: Parameters<typeof ruleNameOf>[0],
  lists: readonly ForwardLists[],
): RpcError | undefined {
  return isDenied(ruleNameOf(call), lists, '*') ? unavailable(call.method, DENIED) : undefined
}

/** Returns whether a caller may send a node work that it cannot bound. */
export function allowsUnbounded(lists: readonly ForwardLists[]): boolean {
  return isNamed(UNBOUNDED_CALLS, lists) && !isDenied(UNBOUNDED_CALLS, lists)
}

function isNamed(name: string, lists: readonly ForwardLists[]): boolean {
  return lists.some(({ forwardMethods }) => forwardMethods?.includes(name))
}

function isSelected(name: string, lists: readonly ForwardLists[]): boolean {
  return lists.some(({ forwardMethods }) => forwardMethods?.some((pattern) => matches(pattern, name)))
}

function isDenied(name: string, lists: readonly ForwardLists[], ignored?: string): boolean {
  return lists.some(({ denyMethods }) =>
    denyMethods?.some((pattern) => pattern !== ignored && restricts(pattern, name)),
  )
}

const servedDenials = new WeakMap<readonly string[], boolean>()

/** Returns true if the lists deny a method that Drover serves. A body must then be parsed before it is routed. */
export function deniesServedMethod({ denyMethods }: ForwardLists = {}): boolean {
  if (denyMethods === undefined || denyMethods.length === 0) return false
  let denies = servedDenials.get(denyMethods)
  if (denies === undefined) {
    denies = Object.keys(METHODS).some((name) => isDenied(name, [{ denyMethods }], '*'))
    servedDenials.set(denyMethods, denies)
  }
  return denies
}

/**
 * Checks the lists of a gateway or an API key.
 *
 * @throws Fault options/invalid if an entry would have no effect, or names a method that is never forwarded
 */
export function checkForwardLists({ forwardMethods = [], denyMethods = [] }: ForwardLists): void {
  for (const [flag, entries] of [
    ['--forward-methods', forwardMethods],
    ['--deny-methods', denyMethods],
  ] as const)
    for (const entry of entries) {
      const problem = problemOf(entry, flag, forwardMethods)
      if (problem !== undefined)
        throw new Fault('options/invalid', `invalid ${flag} entry "${entry}": ${problem}`)
    }
}

function problemOf(entry: string, flag: string, forwarded: readonly string[]): string | undefined {
  const isDenial = flag === '--deny-methods'
  const served = isDenial
    ? [...Object.keys(METHODS), ...SUBSCRIPTIONS.keys(), ...forwarded.filter((name) => !name.includes('*'))]
    : []
  const subscriptions = [...CLIENT_SUBSCRIPTIONS.keys()].map((name) => `${SUBSCRIPTION}${name}`)
  const names = [
    ...SELECTABLE,
    ...CLIENT_TRACERS.keys(),
    JS_TRACERS,
    UNBOUNDED_CALLS,
    ...subscriptions,
    ...served,
  ]
  const isMatch = (name: string) => (isDenial || entry.endsWith('*') ? matches(entry, name) : entry === name)
  if (names.some(isMatch)) return undefined
  if (entry.startsWith(SUBSCRIPTION) && !entry.includes('*'))
    return isOwnSubscription(entry.slice(SUBSCRIPTION.length)) ? 'Drover serves it by itself' : undefined
  const reason = TRACER_NAME.test(entry) ? undefined : forbiddenBecause(entry)
  const isSigning = hasTrait(entry, 'signs')
  if ((methodOf(entry) !== undefined && !isSigning) || (REPLICA_TRACERS as readonly string[]).includes(entry))
    return 'Drover serves it by itself'
  if (entry.includes('*'))
    return isDenial
      ? 'it matches no method or tracer. A wildcard is allowed only at the end'
      : 'it matches nothing in docs/reference/forwarded-methods.md. Other methods are forwarded only by their exact name'
  // Denying what is forbidden anyway does no harm. Any other unknown name is probably a typo.
  if (isDenial)
    return reason === undefined
      ? 'it is not in docs/reference/methods.md or docs/reference/forwarded-methods.md'
      : undefined
  return reason && `it ${reason}, so it is never forwarded`
}
