/**
 * Renders the sections of `drover status` that need only `ClusterStatus`, the summary of all members' reports
 * that the dashboard shows too.
 */
import { formatColumns } from '#service/options/format.ts'
import type {
  ClusterStatus,
  Endpoint,
  Gateway,
  Independence,
  Network,
  Reads,
} from '#cluster/status/contract.ts'
import { describeDifference, listNames } from '#cluster/status/problems.ts'
import { progressBar } from '#service/runtime/output/progress.ts'
import { medianMs } from '#ethereum/chain/header/timestamps.ts'

/** The maximum number of rows in one table. `--members` lifts the limit. */
export const ROWS_MAX = 10
const ROUND_TRIPS_MAX = 3

/** Renders what is unreachable from where, followed by an empty line. Returns no lines if everything is reached. */
export function renderUnreachable({ summary }: Network): readonly string[] {
  return summary.length === 0 ? [] : ['Unreachable', ...summary.map((line) => `  ${line}`), '']
}

/** Renders the table of gateways, with the reason of each that is not ready. */
export function renderGateways({ gateways }: ClusterStatus, rowsMax = ROWS_MAX): readonly string[] {
  const { shown, rest } = limitRows(
    gateways,
    rowsMax,
    ({ service, isReady }) => service === 'serving' && isReady === true,
  )

  const reasons = Map.groupBy(shown, ({ reason }) => reason)
  const reasonLines = [...reasons]
    .filter(([reason]) => reason !== null)
    .map(([reason, all]) => `  ${listNames(all.map(({ id }) => id))}: ${reason}`)

  return [
    ...formatColumns([
      ['gateway', 'callers get', 'ready', 'head', 'req/s', 'host'],
      ...shown.map(gatewayRow),
    ]),
    ...rest,
    ...reasonLines,
  ]
}

function gatewayRow({
  id,
  isCoordinator,
  service,
  isReady,
  head,
  requestsPerSecond,
  host,
}: Gateway): string[] {
  return [
    isCoordinator ? `${id} (coordinator)` : id,
    service,
    yesOrNo(isReady),
    `${head ?? '–'}`,
    `${requestsPerSecond ?? '–'}`,
    host ?? '–',
  ]
}

function yesOrNo(value: boolean | null): string {
  if (value === null) return '–'
  return value ? 'yes' : 'no'
}

/** Renders one line each for the feed, the control store, the round trips and the releases, if they are known. */
export function renderServices({ feed, control, roundTrips, releases }: Network): readonly string[] {
  const lines: string[] = []
  if (feed !== null) lines.push(`feed       ${feedText(feed)}`)
  if (control !== null) lines.push(`control    ${controlText(control)}`)

  const trips = roundTrips.slice(0, ROUND_TRIPS_MAX).map(({ from, to, ms }) => `${from} to ${to} ${ms} ms`)
  const shorter = roundTrips.length - trips.length
  if (trips.length > 0)
    lines.push(`round trip ${trips.join(', ')}${shorter > 0 ? `, and ${shorter} shorter` : ''}`)

  for (const { release, ids } of releases)
    lines.push(`release    ${release}${releases.length > 1 ? ` on ${listNames(ids)}` : ''}`)
  return lines
}

function feedText({ kind, members }: NonNullable<Network['feed']>): string {
  if (kind === 'kafka') return `Kafka, ${reachableText(members)}`
  return members.map(({ id, isReachable }) => `${id}${isReachable ? '' : ' (unreachable)'}`).join(', ')
}

function controlText({ kind, members, hasQuorum, leader }: NonNullable<Network['control']>): string {
  const text = `${kind}, ${reachableText(members)}`
  if (!hasQuorum) return `${text}, no quorum`
  return leader === null ? text : `${text}, leader ${leader}`
}

/** Counts the reachable members of a service, and names the unreachable ones. */
function reachableText(members: readonly Endpoint[]): string {
  const lost = members.filter(({ isReachable }) => !isReachable).map(({ id }) => id)
  const text = `${members.length - lost.length} of ${members.length} reachable`
  return lost.length > 0 ? `${text} (not ${listNames(lost)})` : text
}

/**
 * Chooses at most `max` rows to show, preferring the unhealthy ones. The rows keep their order.
 *
 * @returns the chosen rows and, in `rest`, a line that counts the hidden rows if there are any
 */
export function limitRows<Row>(
  rows: readonly Row[],
  max: number,
  isHealthy: (row: Row) => boolean,
): { readonly shown: readonly Row[]; readonly rest: readonly string[] } {
  const unhealthyFirst = rows.toSorted((a, b) => Number(isHealthy(a)) - Number(isHealthy(b)))
  const hidden = new Set(unhealthyFirst.slice(max))
  const shown = rows.filter((row) => !hidden.has(row))
  if (hidden.size === 0) return { shown, rest: [] }

  const healthy = [...hidden].filter((row) => isHealthy(row)).length
  const summary = `and ${hidden.size} more, ${healthy === hidden.size ? 'all' : healthy} of them well; --members lists them`
  return { shown, rest: [summary] }
}

/** Renders who served the reads of the last minute, followed by an empty line. Returns no lines without reads. */
export function renderReads(reads: Reads | null): readonly string[] {
  if (reads?.withoutNode == null) return []

  const sources = reads.sources.map(({ source, share }) => `${source} ${percent(share)}`).join(', ')
  const lines = [
    `Reads served without the node: ${percent(reads.withoutNode)} of ${count(reads.total)} in the last minute (${sources})`,
  ]
  if (reads.compared > 0)
    lines.push(
      `  ${percent(reads.compared)} were also compared with the dev node, which can change state without a block`,
    )

  const rows = reads.forwarded.map(({ method, reason, share }) => ['', method, percent(share), reason])
  if (rows.length > 0) lines.push(...formatColumns([['', 'forwarded', 'share', 'reason'], ...rows]))
  return [...lines, '']
}

/**
 * Renders how many responses were compared with the node's, and the differences that were found. It omits a
 * difference whose advice is already in the `verdict`, the summary of the cluster's health at the top of the
 * output.
 */
export function renderSelfCheck({ selfCheck, verdict }: ClusterStatus): readonly string[] {
  if (!selfCheck?.checked) return []

  const others = selfCheck.differences
    .map((one) => ({ name: one.name, ...describeDifference(one) }))
    .filter(({ advice }) => advice !== verdict.advice)
  return [
    `Answers checked against the node: ${count(selfCheck.checked)}`,
    ...others.flatMap(({ name, effect, advice }) => [`  ${name} differs`, `    ${effect}`, `    ${advice}`]),
    '',
  ]
}

/** Formats a share from 0 to 1 as a percentage. A share in between is never rounded to 0 or 100. */
export function percent(share: number): string {
  return `${Number.isInteger(share) ? 100 * share : Math.min(99.9, Math.max(0.1, 100 * share)).toFixed(1)} %`
}

/**
 * Renders the replicas' progress with state sync, their tries and old blocks, and lists what the node still
 * serves. Returns no lines for a cluster that started at genesis, for which `independence` is null.
 */
export function renderSyncProgress(independence: Independence | null): readonly string[] {
  if (independence === null) return []

  const rows = independence.syncProgress.map(({ id, what, share, leftMs }) => [
    id,
    what,
    progressBar(share, 1),
    leftMs === null ? '' : `about ${durationText(Math.ceil(leftMs / 1_000))} left`,
  ])

  const lines = ['']
  if (rows.length > 0) lines.push(...formatColumns(rows))
  if (independence.provingLocally)
    lines.push(`Proving blocks on a local store: ${independence.provingLocally}.`)
  lines.push(`Still served by the node: ${independence.needsClient.join('; ')}.`)
  return lines
}

/**
 * Renders how long blocks take from being first seen to being served, and the request latency, if they are
 * known. The latency is known only after the members' reports have been collected more than once, as with
 * `--watch`.
 */
export function renderTimings({ blocks, traffic: { p50Ms, p99Ms } }: ClusterStatus): readonly string[] {
  const delaysMs = blocks.flatMap(({ servedAt, firstSeenAt }) =>
    servedAt === null ? [] : servedAt - firstSeenAt,
  )
  const ms = (value: number | null): string => `${Math.max(0, value ?? 0).toFixed(1)} ms`

  const lines: string[] = []
  if (delaysMs.length > 0)
    lines.push(`blocks     served after p50 ${ms(medianMs(delaysMs))}, max ${ms(Math.max(...delaysMs))}`)
  if (p50Ms !== null) lines.push(`latency    p50 ${ms(p50Ms)}, p99 ${ms(p99Ms)}`)
  return lines
}

/**
 * Renders a table of resource usage. It is empty until reports have been collected twice, which the CPU usage
 * requires.
 */
export function renderResources({ members }: ClusterStatus): readonly string[] {
  const rows: string[][] = []
  for (const { id, cost } of members) {
    if (cost?.cores == null) continue
    rows.push([id, `${Math.round(100 * cost.cores)} %`, `${count(Math.ceil(cost.memoryBytes / 1e6))} MB`])
  }

  return rows.length === 0 ? [] : ['', ...formatColumns([['member', 'CPU', 'memory'], ...rows])]
}

/** Formats a number with thousands separators. */
export const count = (value: number): string => value.toLocaleString('en')

/** Formats a number of seconds. */
export function durationText(total: number): string {
  const unit = UNITS.find(({ seconds }) => total >= 2 * seconds)
  return unit === undefined ? `${total} s` : `${Math.floor(total / unit.seconds)} ${unit.name}`
}

/** A unit is used once the value reaches two of it, so that 36 hours are not rounded down to one day. */
const UNITS = [
  { name: 'd', seconds: 86_400 },
  { name: 'h', seconds: 3_600 },
  { name: 'min', seconds: 60 },
] as const
