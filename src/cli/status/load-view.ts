/** Renders the load in `drover status`: what is saturated, what reaches each node and who causes it, and the replicas. */
import type { ClusterStatus, Load } from '#cluster/status/contract.ts'
import { formatColumns } from '#service/options/format.ts'
import { count, percent } from './cluster-view.ts'

/**
 * Renders the load of the last minute, preceded by an empty line.
 *
 * @param rowsMax the maximum number of rows for replicas. With Infinity, each replica gets its own row;
 * otherwise replicas with a similar load share one.
 */
export function renderLoad({ load, reads }: ClusterStatus, rowsMax: number): readonly string[] {
  if (load === null) return []

  // `consumers`, the causes of the node's load, is null if the status came through a gateway's public port.
  // If calls are being forwarded, say where to find them.
  const isForwarding = (reads?.forwarded.length ?? 0) > 0
  const hint =
    "The contracts, functions and keys that load the node are listed through --join with --secret-file, or a gateway's --admin-port."
  const details = [
    ...nodeLines(load),
    ...(load.consumers === null && isForwarding ? [hint] : consumerLines(load)),
    ...replicaLines(load, rowsMax),
  ]

  return [
    '',
    headline(load),
    ...details.map((line) => `  ${line}`),
    ...(load.saturation ? [load.saturation.text] : []),
  ]
}

function headline({ callsPerSecond, nodes }: Load): string {
  const total = nodes.reduce((sum, { requestsPerSecond }) => sum + requestsPerSecond, 0)
  const flows = [
    callsPerSecond !== null && `${rate(callsPerSecond)} calls/s from callers`,
    nodes.length > 0 && `${rate(total)} requests/s to the ${nodes.length === 1 ? 'node' : 'nodes'}`,
  ].filter(Boolean)

  return flows.length === 0 ? 'Load in the last minute' : `Load in the last minute: ${flows.join(', ')}`
}

function nodeLines({ nodes }: Load): string[] {
  const rows = nodes.map(({ masters, requestsPerSecond, causes }) => [
    masters,
    rate(requestsPerSecond),
    causes.map((each) => `${each.cause} ${rate(each.requestsPerSecond)}`).join(', '),
  ])
  return table(['node of', 'req/s', 'by cause'], rows)
}

function consumerLines({ consumers }: Load): string[] {
  const rows = (consumers ?? []).map(({ kind, name, calls, reason }) => [
    `${kind} ${name}`,
    count(calls),
    reason,
  ])
  return table(['needed the node', 'calls', 'reason'], rows)
}

function replicaLines({ replicas, replicaGroups }: Load, rowsMax: number): string[] {
  const all = rowsMax === Infinity ? replicas : replicaGroups
  const rows = all
    .slice(0, rowsMax)
    .map((row) => [
      row.replicas,
      row.kind,
      rate(row.callsPerSecond),
      row.cores.toFixed(2),
      count(row.queuedCalls),
      row.hitRatio === null ? '–' : percent(row.hitRatio),
    ])

  return [
    ...table(['each of', 'kind', 'calls/s', 'CPU cores', 'queued', 'hit ratio'], rows),
    ...(all.length > rows.length ? ['and more; --members lists them'] : []),
  ]
}

function table(titles: readonly string[], rows: readonly (readonly string[])[]): string[] {
  return rows.length === 0 ? [] : formatColumns([titles, ...rows])
}

/** Formats a rate per second. A small positive rate is shown as `<0.1`, never as 0. */
function rate(perSecond: number): string {
  if (perSecond === 0 || perSecond >= 9.95) return count(Math.round(perSecond))
  return perSecond < 0.05 ? '<0.1' : perSecond.toFixed(1)
}
