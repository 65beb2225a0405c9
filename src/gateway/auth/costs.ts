/** The price of each method in cost units, and patterns of method names. */
import { Fault } from '#lib/fault.ts'
import { type Method, METHODS } from '#rpc/method-table.ts'

const BY_LANE = { light: 1, scan: 5, compute: 50 } satisfies Record<Method['lane'], number>
/** A call that reaches an execution client. */
const AT_MASTERS = 10
const DEFAULTS: ReadonlyMap<string, number> = new Map([
  ...Object.entries(METHODS).map(
    ([name, { where, lane }]) => [name, where === 'master' ? AT_MASTERS : BY_LANE[lane]] as const,
  ),
  ...Object.entries({
    ...{ eth_getLogs: 20, drover_getLogs: 20, eth_getFilterLogs: 20, eth_getFilterChanges: 5 },
    ...{ eth_getBlockReceipts: 10, txpool_content: 500, txpool_inspect: 500, debug_intermediateRoots: 500 },
    ...{ eth_subscribe: 10, eth_unsubscribe: 1, debug_subscribe: 10, debug_unsubscribe: 1 },
  }),
])

/** By the name of each method that exists. */
export type Costs = ReadonlyMap<string, number>

/** @param words `PATTERN=UNITS`; a later one overrides an earlier one @throws Fault options/invalid */
export function costsIn(words: readonly string[]): Costs {
  const costs = new Map(DEFAULTS)
  for (const word of words) {
    const [, pattern = '', units] = /^(.+)=([1-9]\d{0,8})$/.exec(word) ?? []
    const names = methodsLike(pattern)
    if (names.length === 0)
      throw new Fault(
        'options/invalid',
        `--costs has "${word}": write a method and its units from 1 on, as in eth_call=10,trace_*=200`,
      )
    for (const name of names) costs.set(name, Number(units))
  }
  return costs
}

export function methodsLike(pattern: string): string[] {
  return [...DEFAULTS.keys()].filter((name) => matches(pattern, name))
}

export function matches(pattern: string, method: string): boolean {
  return pattern.endsWith('*') ? method.startsWith(pattern.slice(0, -1)) : method === pattern
}
