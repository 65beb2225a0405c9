/** The cost of each JSON-RPC method in rate-limit units, and wildcard patterns for method names. */
import { Fault } from '#lib/fault.ts'
import { hasTrait, type Method, METHODS } from '#rpc/method-table.ts'
import { PASS_THROUGH } from '#rpc/pass-through/table.ts'

const BY_LANE = { light: 1, scan: 5, compute: 50 } satisfies Record<Method['costClass'], number>
/** Cost of a call that is forwarded to an execution client. */
export const FORWARDED_COST = 10
/** Costs of the pass-through methods that execute transactions, and of those that are off by default. */
const PASS_THROUGH_COSTS = { executes: 100, off: 500 }
const DEFAULTS: ReadonlyMap<string, number> = new Map([
  ...Object.entries(METHODS).map(
    ([name, { where, costClass }]) =>
      [name, where === 'master' ? FORWARDED_COST : BY_LANE[costClass]] as const,
  ),
  ...[...PASS_THROUGH].map(
    ([name, { off, executes }]) =>
      [name, off ? PASS_THROUGH_COSTS.off : executes ? PASS_THROUGH_COSTS.executes : FORWARDED_COST] as const,
  ),
  ...Object.entries({
    eth_getLogs: 20,
    drover_getLogs: 20,
    eth_getFilterLogs: 20,
    eth_getFilterChanges: 5,
    eth_getBlockReceipts: 10,
    eth_pendingTransactions: 500,
    txpool_content: 500,
    txpool_inspect: 500,
    debug_intermediateRoots: 500,
    eth_subscribe: 10,
    eth_unsubscribe: 1,
    debug_subscribe: 10,
    debug_unsubscribe: 1,
  }),
])

/** Cost units by method name. Has an entry for every supported method. */
export type Costs = ReadonlyMap<string, number>

/**
 * Parses `--costs` and applies it to the default costs.
 *
 * @param entries `PATTERN=UNITS`; later entries override earlier ones
 * @param forwardMethods `--forward-methods`, whose unlisted methods get a cost too
 * @throws Fault options/invalid if an entry is malformed or matches no method
 */
export function parseCosts(entries: readonly string[], forwardMethods: readonly string[] = []): Costs {
  const unlisted = forwardMethods.filter((name) => /^\w+_\w+$/.test(name))
  const costs = new Map([...unlisted.map((name) => [name, FORWARDED_COST] as const), ...DEFAULTS])
  for (const entry of entries) {
    const [, pattern = '', units] = /^(.+)=([1-9]\d{0,8})$/.exec(entry) ?? []
    const names = [...costs.keys()].filter((name) => matches(pattern, name))
    if (names.length === 0)
      throw new Fault(
        'options/invalid',
        `invalid --costs entry "${entry}": expected a known method and a cost of at least 1, as in eth_call=10,trace_*=200`,
      )
    for (const name of names) costs.set(name, Number(units))
  }
  return costs
}

/** Lists the supported methods that match a pattern: an exact name, or a prefix followed by `*`. */
export function methodsMatching(pattern: string): string[] {
  return [...DEFAULTS.keys()].filter((name) => matches(pattern, name))
}

/**
 * Returns true if a name equals a pattern, or starts with what precedes its final `*`. A conditional submission also
 * counts as `eth_sendRawTransaction`, or empty conditions would evade that method's limits.
 */
export function matches(pattern: string, method: string): boolean {
  if (hasTrait(method, 'conditional') && matches(pattern, 'eth_sendRawTransaction')) return true
  return pattern.endsWith('*') ? method.startsWith(pattern.slice(0, -1)) : method === pattern
}
