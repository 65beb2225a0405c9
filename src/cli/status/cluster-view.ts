/** Renders the sections of `drover status` that need only the status document. */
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

/** Rows of one table. `--members` lifts the limit. */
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
  return [
    ...formatColumns([
      ['gateway', 'callers get', 'ready', 'head', 'req/s', 'host'],
      ...shown.map(gatewayRow),
    ]),
    ...rest,
    ...[...reasons].flatMap(([reason, all]) =>
      reason === null ? [] : `  ${listNames(all.map(({ id }) => id))}: ${reason}`,
    ),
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
  const ready = isReady === null ? '–' : isReady ? 'yes' : 'no'
  return [
    isCoordinator ? `${id} (coordinator)` : id,
    service,
    ready,
    `${head ?? '–'}`,
    `${requestsPerSecond ?? '–'}`,
    host ?? '–',
  ]
}

/** Renders one line each for the feed, the control store, the round trips and the releases, if they are known. */
export function renderServices({ feed, control, roundTrips, releases }: Network): readonly string[] {
  const reachable = (members: readonly Endpoint[]): string => {
    const lost = members.flatMap(({ id, isReachable }) => (isReachable ? [] : id))
    return `${members.length - lost.length} of ${members.length} reachable${lost.length > 0 ? ` (not ${listNames(lost)})` : ''}`
  }
  const trips = roundTrips.slice(0, ROUND_TRIPS_MAX).map(({ from, to, ms }) => `${from} to ${to} ${ms} ms`)
  const shorter = roundTrips.length - trips.length
  const feedText =
    feed?.kind === 'kafka'
      ? `Kafka, ${reachable(feed.members)}`
      : feed?.members.map(({ id, isReachable }) => `${id}${isReachable ? '' : ' (unreachable)'}`).join(', ')
  const quorum = control?.hasQuorum
    ? control.leader === null
      ? ''
      : `, leader ${control.leader}`
    : ', no quorum'
  return [
    ...(feedText === undefined ? [] : [`feed       ${feedText}`]),
    ...(control === null ? [] : [`control    ${control.kind}, ${reachable(control.members)}${quorum}`]),
    ...(trips.length === 0
      ? []
      : [`round trip ${trips.join(', ')}${shorter > 0 ? `, and ${shorter} shorter` : ''}`]),
    ...releases.map(
      ({ release, ids }) => `release    ${release}${releases.length > 1 ? ` on ${listNames(ids)}` : ''}`,
    ),
  ]
}

/**
 * Chooses at most `max` rows, in their order, preferring those that are not well.
 *
 * @returns the rows, and a line that counts the others if there are any
 */
export function limitRows<Row>(
  rows: readonly Row[],
  max: number,
  isWell: (row: Row) => boolean,
): { readonly shown: readonly Row[]; readonly rest: readonly string[] } {
  const ranked = rows.toSorted((a, b) => Number(isWell(a)) - Number(isWell(b)))
  const hidden = new Set(ranked.slice(max))
  const unwell = [...hidden].filter((row) => !isWell(row)).length
  return {
    shown: rows.filter((row) => !hidden.has(row)),
    rest:
      hidden.size === 0
        ? []
        : [
            `and ${hidden.size} more, ${unwell === 0 ? 'all' : hidden.size - unwell} of them well; --members lists them`,
          ],
  }
}

/** Renders who served the reads of the last minute, followed by an empty line. Returns no lines without reads. */
export function renderReads(reads: Reads | null): readonly string[] {
  if (reads?.withoutNode == null) return []
  const sources = reads.sources.map(({ source, share }) => `${source} ${percent(share)}`).join(', ')
  const rows = reads.forwarded.map(({ method, reason, share }) => ['', method, percent(share), reason])
  return [
    `Reads served without the node: ${percent(reads.withoutNode)} of ${count(reads.total)} in the last minute (${sources})`,
    ...(reads.compared > 0
      ? [
          `  ${percent(reads.compared)} were also compared with the dev node, which can change state without a block`,
        ]
      : []),
    ...(rows.length > 0 ? formatColumns([['', 'forwarded', 'share', 'reason'], ...rows]) : []),
    '',
  ]
}

/** Renders how many answers were checked, and the differences that the verdict does not show. */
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

/** Formats a share. Only exactly none or all is shown as 0 or 100. */
export function percent(share: number): string {
  return `${Number.isInteger(share) ? 100 * share : Math.min(99.9, Math.max(0.1, 100 * share)).toFixed(1)} %`
}

/**
 * Renders the sync progress of the replicas and lists what the node still serves. Returns no
 * lines for a cluster that started at genesis.
 */
export function renderSyncProgress(independence: Independence | null): readonly string[] {
  if (independence === null) return []
  const rows = independence.syncProgress.map(({ id, what, share, leftMs }) => [
    id,
    what,
    progressBar(share, 1),
    leftMs === null ? '' : `about ${durationText(Math.ceil(leftMs / 1_000))} left`,
  ])
  return [
    '',
    ...(rows.length > 0 ? formatColumns(rows) : []),
    ...(independence.provingLocally
      ? [`Proving blocks on a local store: ${independence.provingLocally}.`]
      : []),
    `Still served by the node: ${independence.needsClient.join('; ')}.`,
  ]
}

/** Renders the block propagation time and the latency, if they are known. The latter needs several collections. */
export function renderTimings({ blocks, traffic: { p50Ms, p99Ms } }: ClusterStatus): readonly string[] {
  const delaysMs = blocks.flatMap(({ servedAt, firstSeenAt }) =>
    servedAt === null ? [] : servedAt - firstSeenAt,
  )
  const ms = (value: number | null): string => `${Math.max(0, value ?? 0).toFixed(1)} ms`
  return [
    ...(delaysMs.length === 0
      ? []
      : [`blocks     served after p50 ${ms(medianMs(delaysMs))}, max ${ms(Math.max(...delaysMs))}`]),
    ...(p50Ms === null ? [] : [`latency    p50 ${ms(p50Ms)}, p99 ${ms(p99Ms)}`]),
  ]
}

/** Renders a table of resource usage, once several collections show the CPU usage. */
export function renderResources({ members }: ClusterStatus): readonly string[] {
  const size = (bytes: number | null): string =>
    bytes === null ? '–' : `${count(Math.ceil(bytes / 1e6))} MB`
  const rows = members.flatMap(({ id, cost }) =>
    cost?.cores == null
      ? []
      : [[id, `${Math.round(100 * cost.cores)} %`, size(cost.memoryBytes), size(cost.diskBytes)]],
  )
  return rows.length === 0 ? [] : ['', ...formatColumns([['member', 'CPU', 'memory', 'disk'], ...rows])]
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
