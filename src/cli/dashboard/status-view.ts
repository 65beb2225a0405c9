/** Renders the dashboard's cluster status as text for `drover status --watch`. */
import { formatColumns } from '#cli/shared/options/format.ts'
import { progressBar } from '#cli/shared/progress.ts'
import { renderGateways, renderServices, renderUnreachable } from './cluster-view.ts'
import type { ClusterStatus, ResourceUsage, Independence, Level, Member, Reads } from '#dashboard/contract.ts'
import { describeDifference } from '#dashboard/problems.ts'

/** A symbol for each health level. As on the dashboard, the shape conveys the level even without colour. */
export const LEVEL_SYMBOLS = { ok: '●', warning: '▲', critical: '■', unknown: '?' } as const satisfies Record<
  Level,
  string
>
const UNKNOWN = '–'

/**
 * Renders the verdict, the dashboard's four key figures, one row per member and the sync progress as lines of
 * text.
 */
export function renderStatusView(status: ClusterStatus): readonly string[] {
  const { verdict, members, at } = status
  const { title, effect, advice, since } = verdict
  // The leader is known only from the feed or the masters' metrics, and both are optional.
  const isLeaderKnown = members.some(({ role, active }) => role === 'master' && active)
  const rows = members.map((member) => rowOf(member, { at, isLeaderKnown }))
  const cluster = [...renderServices(status), ...(status.gateways.length > 1 ? renderGateways(status) : [])]
  return [
    `${LEVEL_SYMBOLS[verdict.level]} ${title}${since === null ? '' : `, for ${elapsed(at - since)}`}`,
    `  ${effect}`,
    ...(advice === null ? [] : [`  ${advice}`]),
    '',
    ...renderUnreachable(status),
    ...renderReads(status.reads),
    ...renderSelfCheck(status),
    ...formatColumns(keyFigures(status).map((cells) => ['', ...cells])),
    ...(cluster.length === 0 ? [] : ['', ...cluster.map((line) => `  ${line}`)]),
    '',
    ...formatColumns([['', 'member', 'state', 'for', 'head', 'CPU', 'memory', 'disk'], ...rows]),
    ...renderSyncProgress(status.independence),
  ]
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
function percent(share: number): string {
  return `${Number.isInteger(share) ? 100 * share : Math.min(99.9, Math.max(0.1, 100 * share)).toFixed(1)} %`
}

/**
 * Renders the sync progress of the replicas and lists what the execution client still serves. Returns no
 * lines for a cluster that started at genesis.
 */
export function renderSyncProgress(independence: Independence | null): readonly string[] {
  if (independence === null) return []
  const rows = independence.syncProgress.map(({ id, what, share, leftMs }) => [
    id,
    what,
    progressBar(share, 1),
    leftMs === null ? '' : `about ${elapsed(leftMs)} left`,
  ])
  return [
    '',
    ...(rows.length > 0 ? formatColumns(rows) : []),
    ...(independence.provingLocally
      ? [`Proving blocks on a local store: ${independence.provingLocally}.`]
      : []),
    `Still served by the execution client: ${independence.needsClient.join('; ')}.`,
  ]
}

function keyFigures({ served, blocks, traffic }: ClusterStatus): readonly (readonly string[])[] {
  const propagationMs = blocks
    .flatMap(({ servedAt, firstSeenAt, replaced }) =>
      servedAt === null || replaced ? [] : servedAt - firstSeenAt,
    )
    .sort((a, b) => a - b)
  const { perSecond, failed, p50Ms, p99Ms } = traffic
  return [
    ['head', count(served?.number), note('finalized', count(served?.finalized))],
    [
      'block propagation p50',
      duration(propagationMs[propagationMs.length >> 1]),
      note('max', duration(propagationMs.at(-1))),
    ],
    ['req/s', count(perSecond.at(-1)), note(count(failed), 'failed in the last minute')],
    ['latency p50', duration(p50Ms), note('p99', duration(p99Ms))],
  ]
}

/** Joins the parts with spaces, or returns an empty string if any of them is unknown. */
function note(...parts: readonly string[]): string {
  return parts.includes(UNKNOWN) ? '' : parts.join(' ')
}

interface RowContext {
  readonly at: number
  readonly isLeaderKnown: boolean
}

function rowOf(member: Member, { at, isLeaderKnown }: RowContext): readonly string[] {
  const { id, since, head, cost } = member
  const time = since === null ? UNKNOWN : elapsed(at - since)
  return [
    LEVEL_SYMBOLS[levelOf(member)],
    id,
    stateText(member, isLeaderKnown),
    time,
    count(head),
    ...usageCells(cost),
  ]
}

function levelOf({ state, role }: Member): Level {
  if (state === 'at head' || state === 'starting') return 'ok'
  return role === 'replica' || role === 'master' || state === 'draining' ? 'warning' : 'critical'
}

function stateText({ state, role, behind, active }: Member, isLeaderKnown: boolean): string {
  if (state === 'catching up' && behind !== null) return `${count(behind)} behind`
  if (state !== 'at head') return state
  if (role === 'master' && isLeaderKnown) return active ? 'leader' : 'standby'
  return role === 'replica' && !active ? 'not routable' : 'at head'
}

function usageCells(cost: ResourceUsage | null): readonly string[] {
  if (cost === null) return [UNKNOWN, UNKNOWN, UNKNOWN]
  const { cores, memoryBytes, diskBytes } = cost
  return [
    cores === null ? UNKNOWN : `${Math.round(cores * 100)} %`,
    megabytes(memoryBytes),
    megabytes(diskBytes),
  ]
}

function count(value: number | null | undefined): string {
  return value == null ? UNKNOWN : value.toLocaleString('en')
}

function megabytes(bytes: number | null): string {
  return bytes === null ? UNKNOWN : `${count(Math.ceil(bytes / 1_000_000))} MB`
}

const TIME_UNITS = [
  { name: 'days', ms: 86_400_000 },
  { name: 'h', ms: 3_600_000 },
  { name: 'min', ms: 60_000 },
] as const

/** Formats an elapsed time, rounded down to whole seconds but at least 1 s. */
function elapsed(ms: number): string {
  return ms < 1_000 ? '1 s' : duration(Math.floor(ms / 1_000) * 1_000).replace('.0', '')
}

/**
 * Formats a duration. Minutes and larger units are used only from two upwards, so that 90 s is not rounded to
 * minutes.
 */
function duration(ms: number | undefined | null): string {
  if (ms == null) return UNKNOWN
  const unit = TIME_UNITS.find((each) => ms >= 2 * each.ms)
  if (unit !== undefined) return `${Math.floor(ms / unit.ms)} ${unit.name}`
  if (ms >= 1_000) return `${(ms / 1_000).toFixed(ms < 10_000 ? 1 : 0)} s`
  return `${ms < 10 ? Math.max(0, ms).toFixed(1) : Math.round(ms)} ms`
}
