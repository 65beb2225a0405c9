/** The cost of each JSON-RPC method in rate-limit units. */
import { Fault } from '#base/lib/fault.ts'
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { effectsOf, grants, matches, restricts, SUBSCRIPTIONS } from '#ethereum/rpc/methods/effects.ts'

/**
 * The default cost of a method that replicas serve. A `light` call reads at most one block or account, a
 * `scan` grows with its parameters, and a `compute` call runs on a compute thread.
 */
const CLASS_COSTS = { light: 1, scan: 5, compute: 50 } satisfies Record<Method['costClass'], number>
/** Cost of a call that is forwarded to a node. */
export const FORWARDED_COST = 10
/**
 * Costs of the *pass-through* methods, which the gateway only forwards to a node. `off` is for those that are
 * disabled by default, and `heavy` for any other that is more than a simple read.
 */
const PASS_THROUGH_COSTS = { heavy: 100, off: 500 }
const SUBSCRIPTION_COST = 10

/** The default cost of each method and subscription. A later entry overrides an earlier one. */
const OWN_COSTS: Costs = new Map([
  ...[...SUBSCRIPTIONS.keys()].map((name) => [name, SUBSCRIPTION_COST] as const),
  ...Object.entries(METHODS).map(
    ([name, { where, costClass }]) =>
      [name, where === 'master' ? FORWARDED_COST : CLASS_COSTS[costClass]] as const,
  ),
  ...[...PASS_THROUGH].map(([name, method]) => [name, passThroughCost(method)] as const),
  ...Object.entries({
    eth_getLogs: 20,
    drover_getStateChanges: 20,
    eth_getFilterChanges: 5,
    eth_getBlockReceipts: 10,
    txpool_content: 500,
    debug_intermediateRoots: 500,
    eth_subscribe: SUBSCRIPTION_COST,
    eth_unsubscribe: 1,
    debug_subscribe: SUBSCRIPTION_COST,
    debug_unsubscribe: 1,
  }),
])

function passThroughCost({ off, workload }: { readonly off?: unknown; readonly workload?: unknown }): number {
  if (off) return PASS_THROUGH_COSTS.off
  return workload === 'read' ? FORWARDED_COST : PASS_THROUGH_COSTS.heavy
}

/** Cost units by the name of a method or subscription. Has an entry for every supported method. */
export type Costs = ReadonlyMap<string, number>

/**
 * Parses `--costs` and applies it to the default costs.
 *
 * A method costs what the last entry that matches its name says. Without such an entry, a *variant* such as
 * `eth_getBlockByHash` takes the entry of the method that does the same, `eth_getBlockByNumber`. Any other
 * method costs its default, but at least as much as any method that it can replace, as `eth_simulateV1` can
 * replace `eth_call`.
 *
 * @param entries `PATTERN=UNITS`; later entries override earlier ones
 * @param forwardMethods `--forward-methods`. A method in it that Drover does not know gets a cost too.
 * @throws Fault options/invalid if an entry is malformed or matches no method
 */
export function parseCosts(entries: readonly string[], forwardMethods: readonly string[] = []): Costs {
  const unlisted = forwardMethods.filter((name) => /^\w+_\w+$/.test(name))
  const own = new Map([...unlisted.map((name) => [name, FORWARDED_COST] as const), ...OWN_COSTS])
  const names = [...own.keys()]

  const rules = entries.map((entry) => {
    const [, pattern = '', units] = /^(.+)=([1-9]\d{0,8})$/.exec(entry) ?? []
    if (!names.some((name) => matches(pattern, name)))
      throw new Fault(
        'options/invalid',
        `invalid --costs entry "${entry}": expected a known method and a cost of at least 1, as in eth_call=10,trace_*=200`,
      )
    return { pattern, units: Number(units) }
  })

  const costOf = (name: string): number => {
    // Prefer a rule that matches the name itself to one that matches the method of which it is a variant.
    const rule =
      rules.findLast(({ pattern }) => matches(pattern, name)) ??
      rules.findLast(({ pattern }) => grants(pattern, name))
    if (rule !== undefined) return rule.units

    // Without a rule of its own, take the highest of the method's default, the `defaults` of the methods that
    // it can replace, and the costs that rules give those methods (`inherited`).
    const defaults = effectsOf(name).map((effect) => own.get(effect) ?? 0)
    const inherited = rules.filter(({ pattern }) => restricts(pattern, name)).map(({ units }) => units)
    return Math.max(own.get(name) ?? 0, ...defaults, ...inherited)
  }
  return new Map(names.map((name) => [name, costOf(name)]))
}

/** Lists the supported methods that match a pattern: an exact name, or a prefix followed by `*`. */
export function methodsMatching(pattern: string): string[] {
  return [...OWN_COSTS.keys()].filter((name) => matches(pattern, name))
}
