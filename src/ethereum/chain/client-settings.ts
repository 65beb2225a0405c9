/**
 * The settings of a node that its callers can observe. A master learns them, and announces them on the
 * feed so that replicas and gateways respond as that node does (docs/production/move-traffic.md).
 */
import { commonDialect } from './dialect.ts'

/**
 * The names of the settings:
 * - `gasCap`: the maximum gas of a call (geth's `--rpc.gascap`).
 * - `logQueryLimit`: the maximum number of addresses in a log filter, and of alternatives for one topic
 * (`--rpc.logquerylimit`).
 * - `logRangeLimit`: the maximum `toBlock - fromBlock` of a log query (`--rpc.rangelimit`).
 * - `batchRequestLimit`: the maximum number of calls in a batch (`--rpc.batch-request-limit`).
 * - `minPriorityFee`: the lowest tip that the pool accepts, in wei per gas (`--txpool.pricelimit`).
 * - `dialect`: a bit for each way in which the node's responses were seen to differ from geth's (dialect.ts).
 * - `absentTraits`: the same bits, for the ways in which they were seen not to differ.
 */
export const CLIENT_SETTINGS = [
  'gasCap',
  'logQueryLimit',
  'logRangeLimit',
  'batchRequestLimit',
  'minPriorityFee',
  'dialect',
  'absentTraits',
] as const

/**
 * The value of each setting, as a safe integer. As in geth's flags, 0 means no limit. A setting that could
 * not be learned is absent.
 */
export type ClientSettings = Readonly<Partial<Record<(typeof CLIENT_SETTINGS)[number], number>>>

/** Returns the lowest of the limits, where 0 means unlimited, or undefined if the list is empty. */
export function lowestLimit(limits: readonly number[]): number | undefined {
  const real = limits.filter((limit) => limit > 0)
  return real.length > 0 ? Math.min(...real) : limits[0]
}

/** Returns whether a count is above a limit. A limit of 0 means unlimited. */
export function exceeds(count: number, limit: number): boolean {
  return limit > 0 && count > limit
}

/** Combines the settings of several nodes into those that all of them accept. */
export function strictestSettings(clients: readonly ClientSettings[]): ClientSettings {
  const entries: [string, number | undefined][] = []
  for (const name of CLIENT_SETTINGS) {
    const known = clients.flatMap((client) => client[name] ?? [])
    if (known.length === 0 || name === 'absentTraits') continue

    if (name === 'dialect') entries.push([name, commonDialect(clients)])
    else if (name === 'minPriorityFee') entries.push([name, Math.max(...known)])
    else entries.push([name, lowestLimit(known)])
  }
  return Object.fromEntries(entries)
}
