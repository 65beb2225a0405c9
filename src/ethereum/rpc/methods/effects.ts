/**
 * Matches access rules against what a call does, whatever its name (docs/reference/api-keys.md). Allow lists,
 * deny lists, costs and range limits all follow the field `does` of each method's row in the method tables.
 *
 * An *effect* is something that a caller can do, and is named after its *principal* method. A *variant* has
 * the same effects as that method: `eth_getBlockByHash` is a variant of `eth_getBlockByNumber`. A method that
 * can replace another has that one's effects besides its own: `eth_simulateV1` also has the effect
 * `eth_call`.
 */
import { isSend, methodOf, METHODS } from './method-table.ts'
import { type Effect, PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'

/** The effects of each subscription, by its name in access rules. */
export const SUBSCRIPTIONS: ReadonlyMap<string, Effect> = new Map(
  Object.entries({
    'eth_subscribe:newHeads': { same: 'eth_newBlockFilter' },
    'eth_subscribe:logs': { same: 'eth_getLogs' },
    'eth_subscribe:stateChanges': { same: 'drover_getStateChanges' },
    'eth_subscribe:newPendingTransactions': { same: 'eth_newPendingTransactionFilter' },
    'eth_subscribe:transactionReceipts': { also: ['eth_getBlockReceipts'] },
    'eth_subscribe:syncing': { also: ['eth_syncing'] },
    'debug_subscribe:traceChain': { also: ['trace_filter'] },
    'eth_subscribe:pendingLogs': { also: ['eth_getLogs'] },
    'eth_subscribe:newFinalizedHeaders': { also: ['eth_newBlockFilter'] },
  }),
)

const METHOD_NAMES = [...Object.keys(METHODS), ...PASS_THROUGH.keys()]
/**
 * Matches a pattern for a whole namespace, such as `debug_*`. As in a node's `--http.api`, such a pattern covers no
 * method outside its namespace. `eth_*` is the exception: it also covers extensions such as `drover_getLogs`.
 */
const NAMESPACE = /^(?!eth_)[a-z\d]+_?\*$/
/** The effects of the methods that each of the operator's wildcards matches. */
const effectsByPattern = new Map<string, readonly string[]>()

/** Returns the name by which rules know a call: its method, or `METHOD:NAME` for a subscription. */
export function ruleNameOf({
  method,
  params,
}: {
  readonly method: string
  readonly params?: unknown
}): string {
  if (!method.endsWith('subscribe')) return method

  // As in geth, use only the first and the last segment of the method's name.
  const segments = method.split('_')
  const name: unknown = segments.at(-1) === 'subscribe' && Array.isArray(params) && params[0]
  return `${segments[0]}_${segments.at(-1)}${typeof name === 'string' ? `:${name}` : ''}`
}

/** Returns the method of which `name` is a variant, or else `name`. */
export function principalOf(name: string): string {
  const does = doesOf(name)
  return does !== undefined && 'same' in does ? does.same : name
}

/** Lists the effects of a method or subscription, beginning with its own. */
export function effectsOf(name: string): readonly string[] {
  const principal = principalOf(name)
  const does = doesOf(principal)
  return [principal, ...(does !== undefined && 'also' in does ? does.also.flatMap(effectsOf) : [])]
}

/** Returns true if a caller can do with `name` what `other` does. */
export function hasEffect(name: string, other: string): boolean {
  return effectsOf(name).includes(principalOf(other))
}

/** Returns true if a name equals a pattern, starts with what precedes its final `*`, or is one of its subscriptions. */
export function matches(pattern: string, name: string): boolean {
  if (pattern.endsWith('*')) return name.startsWith(pattern.slice(0, -1))
  return name === pattern || name.startsWith(`${pattern}:`)
}

/** Returns true if a denial or a cost applies to `name`: it matches, or has the effect of a method that does. */
export function restricts(pattern: string, name: string): boolean {
  return (
    matches(pattern, name) || effectsOf(name).some((effect) => effectsOfPattern(pattern).includes(effect))
  )
}

/** Returns true if an entry of `allow` applies to `name`: it matches, or is a variant of a method that does. */
export function grants(pattern: string, name: string): boolean {
  return matches(pattern, name) || (!NAMESPACE.test(pattern) && matches(pattern, principalOf(name)))
}

function doesOf(name: string): Effect | undefined {
  const method = methodOf(name)
  if (method !== undefined) return method.does
  return isSend(name) ? { also: ['eth_sendRawTransaction'] } : SUBSCRIPTIONS.get(name)
}

/** Returns the principal methods of all that a pattern matches, or none if the pattern is for a whole namespace. */
function effectsOfPattern(pattern: string): readonly string[] {
  if (!pattern.endsWith('*')) return [principalOf(pattern)]

  let effects = effectsByPattern.get(pattern)
  if (effects === undefined) {
    const names = NAMESPACE.test(pattern) ? [] : METHOD_NAMES.filter((name) => matches(pattern, name))
    effects = [...new Set(names.map(principalOf))]
    effectsByPattern.set(pattern, effects)
  }
  return effects
}
