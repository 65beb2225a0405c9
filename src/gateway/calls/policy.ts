/**
 * The forwarding policy: decides which of the methods, tracers and subscriptions that only nodes have a
 * caller may use.
 *
 * The pass-through table, which lists the read-only methods that only nodes have, says which are on by
 * default. The *lists* `--forward-methods` and `--deny-methods` change that, as do the same two lists of the
 * caller's API key, and a denial in either place wins. A wildcard enables only what is in the table. It never
 * enables JavaScript tracers, or calls whose work a node cannot limit.
 *
 * A denial also covers every other method that can do the same thing, so that a variant is no way around it
 * (ethereum/rpc/methods/effects.ts). It applies to the methods that Drover serves itself too, unless it is a
 * bare `*`.
 */
import { Fault } from '#base/lib/fault.ts'
import { nearest } from '#base/lib/nearest.ts'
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

/** The entry in the lists that covers all JavaScript tracers. */
const JS_TRACERS = 'jsTracers'
const DENIED = 'it is denied by --deny-methods'
/** The prefix of a subscription's name in the lists. */
const SUBSCRIPTION = 'eth_subscribe:'
/** Matches the name of a tracer that a node may have built in, as opposed to JavaScript source. */
const TRACER_NAME = /^[a-z\d]{1,58}Tracer$/i
/** The most edits by which a mistyped name differs. The names of two methods often differ by little more. */
const TYPO_EDITS_MAX = 2

/** The read-only methods that only a node serves. A wildcard in the lists can match these. */
const SELECTABLE: ReadonlySet<string> = new Set([
  ...PASS_THROUGH.keys(),
  ...['debug_intermediateRoots', 'debug_traceBadBlock', 'eth_pendingTransactions'],
  ...Object.entries(METHODS)
    .filter(([, { where, repeatable }]) => where === 'master' && repeatable)
    .map(([name]) => name),
])

/**
 * Returns the error for a call that the caller may not make, or undefined.
 *
 * @param lists the lists of the gateway and of the caller's API key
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

/**
 * Returns the error for a call whose method the lists do not allow, or whose parameters must not be
 * forwarded. Unless it is denied, a method that Drover serves is always allowed, and one in the pass-through
 * table is if it is on by default or has been enabled. An *unlisted* method, which Drover does not know, must
 * be enabled by its exact name.
 */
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

  // Reject an unlisted method with exactly geth's error, because most such names do not exist at any node.
  if (isUnlisted) return isNamed(method, lists) ? undefined : methodNotFound(method)
  if (methodOf(method)?.off !== undefined && !isSelected(method, lists))
    return unavailable(method, `it is off by default, enable it with --forward-methods ${method}`)

  return paramsError(method, params)
}

/** Returns the error for parameters that must not reach a node or an upstream, or undefined. */
function paramsError(method: string, params: unknown): RpcError | undefined {
  // Reject named parameters here. A master would reject them too, but an upstream might not.
  if (!Array.isArray(params)) {
    if (params == null || !PASS_THROUGH.has(method)) return undefined
    return { code: CODE.invalidParams, message: 'non-array args' }
  }

  if (!hasForbiddenParams(method, params)) return undefined
  return {
    code: CODE.invalidParams,
    message: `too many arguments: ${method} may not write a file on the node`,
  }
}

/** Returns the error for a disabled method. It starts with geth's message, because programs match on that. */
function unavailable(method: string, why: string): RpcError {
  const { code, message } = methodNotFound(method)
  return { code, message: `${message}: ${why}` }
}

/**
 * Returns the error for a node's tracer that the caller may not use, or undefined. A native tracer, which is
 * compiled into the node, is allowed unless it is denied. A JavaScript tracer must be enabled.
 *
 * @param name the call's `tracer` option, which is either a name or JavaScript source
 */
function tracerError(name: string, lists: readonly ForwardLists[]): RpcError | undefined {
  const builtIn = CLIENT_TRACERS.get(name)
  // Treat an unknown tracer as native only if the operator has named it. Any other may be JavaScript source.
  const isNative =
    builtIn === undefined ? TRACER_NAME.test(name) && isNamed(name, lists) : !builtIn.isJavaScript
  const hasName = isNative || builtIn !== undefined
  const denied = (what: string) => ({ code: CODE.server, message: `${what} denied by --deny-methods` })

  if (hasName && isDenied(name, lists)) return denied(`the tracer ${name} is`)
  if (isNative) return undefined

  // Allow a JavaScript tracer only if the lists enable all of them, or this one by its name. A rejected name
  // that is empty or mistyped, and not a script, gets geth's own error from `unknownTracerError`.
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

/**
 * Returns the error for a subscription or a filter that the gateway would serve itself, if the lists deny it.
 */
export function denialOf(
  call: Parameters<typeof ruleNameOf>[0],
  lists: readonly ForwardLists[],
): RpcError | undefined {
  return isDenied(ruleNameOf(call), lists, '*') ? unavailable(call.method, DENIED) : undefined
}

/** Returns whether a caller may send calls whose work or output a node cannot limit. */
export function allowsUnbounded(lists: readonly ForwardLists[]): boolean {
  return isNamed(UNBOUNDED_CALLS, lists) && !isDenied(UNBOUNDED_CALLS, lists)
}

/** Returns true if a list of forwarded methods has exactly this name. */
function isNamed(name: string, lists: readonly ForwardLists[]): boolean {
  return lists.some(({ forwardMethods }) => forwardMethods?.includes(name))
}

/** Returns true if a list of forwarded methods has this name, or a wildcard that matches it. */
function isSelected(name: string, lists: readonly ForwardLists[]): boolean {
  return lists.some(({ forwardMethods }) => forwardMethods?.some((pattern) => matches(pattern, name)))
}

/** Returns true if a list of denied methods covers this name with any pattern other than `ignored`. */
function isDenied(name: string, lists: readonly ForwardLists[], ignored?: string): boolean {
  return lists.some(({ denyMethods }) =>
    denyMethods?.some((pattern) => pattern !== ignored && restricts(pattern, name)),
  )
}

/** Caches the result of `deniesServedMethod` for each list. */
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
  checkEntries('--forward-methods', forwardMethods, forwardMethods)
  checkEntries('--deny-methods', denyMethods, forwardMethods)
}

function checkEntries(flag: string, entries: readonly string[], forwarded: readonly string[]): void {
  for (const entry of entries) {
    const problem = problemOf(entry, flag === '--deny-methods', forwarded)
    if (problem !== undefined)
      throw new Fault('options/invalid', `invalid ${flag} entry "${entry}": ${problem}`)
  }
}

/** Returns why an entry of a list is invalid, or undefined if it is valid. */
function problemOf(entry: string, isDenial: boolean, forwarded: readonly string[]): string | undefined {
  const isMatch = (name: string) => (isDenial || entry.endsWith('*') ? matches(entry, name) : entry === name)
  const known = knownNames(isDenial, forwarded)
  if (known.some(isMatch)) return undefined

  if (!isDenial && entry.startsWith(SUBSCRIPTION) && !entry.includes('*'))
    return isOwnSubscription(entry.slice(SUBSCRIPTION.length)) ? 'Drover serves it by itself' : undefined

  const isOwnMethod = methodOf(entry) !== undefined && !hasTrait(entry, 'signs')
  if (isOwnMethod || (REPLICA_TRACERS as readonly string[]).includes(entry))
    return 'Drover serves it by itself'

  if (isDenial) return idleDenialProblem(entry, known)

  if (entry.includes('*'))
    return `it matches nothing in docs/reference/forwarded-methods.md. Other methods are forwarded only by their exact name${spellingHint(entry, known)}`

  const whyForbidden = TRACER_NAME.test(entry) ? undefined : forbiddenBecause(entry)
  return whyForbidden && `it ${whyForbidden}, so it is never forwarded${spellingHint(entry, known)}`
}

/** Returns why a denial that matches none of the `known` names is invalid, or undefined if it is harmless. */
function idleDenialProblem(entry: string, known: readonly string[]): string | undefined {
  const hint = spellingHint(entry, known)
  if (entry.slice(0, -1).includes('*')) return `a wildcard is allowed only at the end${hint}`

  // Accept the name of a method that no caller can reach anyway, such as `debug_setHead`, unless it may be a typo.
  const isUnreachable = /^[a-z][a-z\d]*_\w+$/.test(entry) && forbiddenBecause(entry) !== undefined
  if (isUnreachable && hint === '') return undefined
  return `it matches nothing in docs/reference/methods.md or docs/reference/forwarded-methods.md${hint}`
}

/**
 * Suggests the right spelling of an entry that matches none of the `known` names: one of them, or the wildcard of
 * a namespace, which a node's `--http.api` spells `txpool`.
 *
 * @returns the end of a message, which is empty if nothing is similar
 */
export function spellingHint(entry: string, known: readonly string[]): string {
  const namespaces = known.flatMap((name) => /^[a-z\d]+(?=_)/.exec(name) ?? [])
  const spellings = new Map([
    ...namespaces.map((namespace) => [namespace, `${namespace}_*`] as const),
    ...known.map((name) => [name.toLowerCase(), name] as const),
  ])

  const stem = entry.toLowerCase().replace(/[\W_]+$/, '')
  const similar = nearest(stem, [...spellings.keys()], TYPO_EDITS_MAX)
  return similar === undefined ? '' : `; did you mean "${spellings.get(similar)}"?`
}

/** Lists the names that an entry can match. A denial can also match what Drover serves, and what `forwarded` names. */
function knownNames(isDenial: boolean, forwarded: readonly string[]): string[] {
  const subscriptions = [...CLIENT_SUBSCRIPTIONS.keys()].map((name) => `${SUBSCRIPTION}${name}`)
  const ofNodes = [...SELECTABLE, ...CLIENT_TRACERS.keys(), JS_TRACERS, UNBOUNDED_CALLS, ...subscriptions]
  if (!isDenial) return ofNodes

  const named = forwarded.filter((name) => !name.includes('*'))
  return [...ofNodes, ...Object.keys(METHODS), ...SUBSCRIPTIONS.keys(), ...named]
}
