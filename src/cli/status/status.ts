/** Formats the cluster's status for `drover status`. */
import { formatColumns } from '#service/options/format.ts'
import { type ConditionCode, conditionText, notReadyReason } from '#base/telemetry/condition-table.ts'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import type { GatewayReport, MasterReport, ReplicaReport } from '#cluster/status/gateway-report.ts'
import {
  durationText,
  limitRows,
  renderReads,
  renderResources,
  renderSelfCheck,
  renderSyncProgress,
  renderTimings,
  renderGateways,
  renderServices,
  renderUnreachable,
  ROWS_MAX,
} from './cluster-view.ts'
import { renderStores } from './stores-view.ts'
import { renderLoad } from './load-view.ts'
import { type MasterPosition, findMissingMasters } from '#service/feed/master-positions.ts'
import { describePortable } from '#cluster/status/model/reads.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { describeRules, listNames } from '#cluster/status/problems.ts'

function timestampLine(seconds: number): string {
  const age = Math.floor(Date.now() / 1_000) - seconds
  const date = new Date(seconds * 1_000).toUTCString()
  return `timestamp  ${date}, ${age < 0 ? 'ahead of this clock' : `${durationText(age)} ago`}`
}

function syncingLine({ currentBlock, highestBlock }: NonNullable<GatewayReport['syncing']>): string {
  return highestBlock > currentBlock
    ? `syncing    at block ${currentBlock} of ${highestBlock}`
    : 'syncing    the head is not current, and no newer block is known'
}

function forkLine({ key, at }: ScheduledFork): string {
  const days = Math.floor((at - Date.now() / 1_000) / 86_400)
  const date = `${new Date(at * 1_000).toUTCString()}${days > 1 ? `, in ${days} days` : ''}`
  return `next fork  ${key.replace(/(Time|Block)$/, '')}, ${key.endsWith('Time') ? date : `block ${at}`}`
}

export interface StatusDetails {
  readonly nextForks?: readonly ScheduledFork[]
  readonly headTimestamp?: number | undefined
  /** Lists every member, and what each node serves. */
  readonly showsAll?: boolean
}

/**
 * Renders the cluster's overall health, what is unreachable, the served head, and tables of gateways,
 * replicas and masters. `status` summarizes all members' reports. `report` is one gateway's own report, which
 * is undefined if no gateway has responded.
 */
export function renderStatus(
  { status, report }: { readonly status: ClusterStatus; readonly report: GatewayReport | undefined },
  details: StatusDetails = {},
): string {
  const { title, effect, advice } = status.verdict
  const rowsMax = details.showsAll ? Infinity : ROWS_MAX
  const members = (role: string) => status.members.filter((member) => member.role === role)

  const lines = [`${title}. ${effect}`]
  if (advice !== null) lines.push(advice)
  lines.push('', ...renderUnreachable(status), ...renderReads(status.reads), ...renderSelfCheck(status))

  if (report !== undefined) lines.push(...headLines(report, details))
  lines.push(...renderTimings(status), ...renderServices(status), '')

  lines.push(...renderGateways(status, rowsMax), ...groupedConditions(members('gateway'), report), '')
  if (report === undefined) {
    lines.push(...memberLines([...members('replica'), ...members('master')], rowsMax))
  } else {
    lines.push(...replicaLines(report, status, rowsMax), '', ...masterLines(report, status, rowsMax))
    if (details.showsAll) lines.push(...profileLines(report.masters))
  }

  lines.push(...renderStores(status, rowsMax), ...renderLoad(status, rowsMax), ...renderResources(status))
  return `${lines.join('\n')}\n`
}

/** Renders the served head, its finality, and the state of the chain's rules and forks. */
function headLines(report: GatewayReport, { nextForks = [], headTimestamp }: StatusDetails): string[] {
  const { head, syncing, safe, finalized, verified, rules, stopped } = report
  const lines = [
    `cluster    ${report.cluster ?? 'unknown'}`,
    `head       ${head === null ? 'none yet' : `${head.number} ${head.hash}, age ${head.ageSeconds} s`}`,
  ]
  if (headTimestamp !== undefined) lines.push(timestampLine(headTimestamp))
  if (syncing !== undefined) lines.push(syncingLine(syncing))
  lines.push(`finality   safe ${safe ?? '–'}, finalized ${finalized ?? '–'}, verified ${verified ?? '–'}`)

  if (rules) lines.push(`rules      ${describeRules(rules)}`)
  if (rules?.remedy) lines.push(`           Next: ${rules.remedy}.`)
  if (report.portable) lines.push(`calls      ${describePortable(report)}`)
  if (stopped) lines.push(`stopped    No source proves block ${stopped.block}: ${stopped.text}`)
  return [...lines, ...nextForks.map(forkLine)]
}

/** Renders the members as they report themselves, when no gateway responds. */
function memberLines(members: ClusterStatus['members'], rowsMax: number): string[] {
  const { shown, rest } = limitRows(members, rowsMax, ({ state }) => state === 'at head')
  const rows = shown.map(({ id, role, state, head, address }) => [
    id,
    role,
    state,
    `${head ?? '–'}`,
    address ?? '–',
  ])

  return [
    ...formatColumns([['member', 'role', 'state', 'head', 'address'], ...rows]),
    ...rest,
    ...groupedConditions(members),
  ]
}

/** Renders the table of replicas, their conditions and their sync progress. */
function replicaLines(report: GatewayReport, status: ClusterStatus, rowsMax: number): string[] {
  const { replicas } = report
  const feedStart = Math.max(0, ...replicas.map(({ feedFirst }) => feedFirst ?? 0))
  const { shown, rest } = limitRows(
    replicas,
    rowsMax,
    ({ phase, conditions }) => phase === 'ready' && conditions.length === 0,
  )

  // Hide the progress bars once all tasks are done, unless --members lists everything.
  const { independence, history } = status
  const tasks = independence?.syncProgress ?? []
  const isDone = ({ share }: (typeof tasks)[number]): boolean => share === 1
  const progress = limitRows(tasks, tasks.every(isDone) && rowsMax < Infinity ? 0 : rowsMax, isDone)

  return [
    ...formatColumns([
      ['replica', 'state', 'head', 'lag', 'state from', 'last record', 'feed retention', 'address'],
      ...shown.map((replica) => [
        replica.isOnDemand ? `${replica.id} (on demand)` : replica.id,
        replica.phase === 'unreachable' ? absenceOf(replica, status) : stateOf(replica),
        String(replica.head ?? '–'),
        String(replica.lag ?? '–'),
        String(replica.stateFrom ?? '–'),
        replica.feedSilentSeconds == null ? '–' : `${replica.feedSilentSeconds} s ago`,
        retentionText(replica),
        replica.address,
      ]),
    ]),
    ...rest,
    ...(history
      ? [
          `  State is served from block ${history.from}, by ${history.copies === 1 ? '1 replica' : `${history.copies} replicas`} with the full state`,
        ]
      : []),
    ...(feedStart > 0 ? [`  The feed starts at position ${feedStart}: a new master needs a snapshot`] : []),
    ...groupedConditions(replicas, report),
    ...renderSyncProgress(independence && { ...independence, syncProgress: progress.shown }),
  ]
}

/** Renders the table of masters and their conditions. */
function masterLines(report: GatewayReport, status: ClusterStatus, rowsMax: number): string[] {
  const { shown, rest } = limitRows(report.masters, rowsMax, ({ client }) => client === 'connected')

  // Omit two kinds of conditions: that the node is unreachable, which the table already shows, and problems
  // with the feed that are already listed for replicas.
  const isListed = (code: ConditionCode): boolean =>
    code.startsWith('feed/') && report.replicas.some(({ conditions }) => conditions.includes(code))
  const isOwn = (code: ConditionCode): boolean => code !== 'master/client-unreachable' && !isListed(code)

  return [
    ...formatColumns([
      ['master', 'node', 'head', 'lag', 'source', 'address'],
      ...shown.map((master) => [
        master.id,
        master.client === 'unlinked'
          ? `unknown (master ${absenceOf(master, status)})`
          : CLIENT_STATE_LABELS[master.client],
        String(master.head ?? '–'),
        String(master.behind ?? '–'),
        master.profile?.source ?? '–',
        master.address,
      ]),
    ]),
    ...rest,
    ...groupedConditions(
      report.masters.map(({ id, conditions = [] }) => ({ id, conditions: conditions.filter(isOwn) })),
      report,
    ),
  ]
}

/**
 * Returns `down`, `missing` or `unknown` for a member that the gateway cannot reach, as the cluster's status
 * classifies it.
 */
function absenceOf({ address }: { readonly address: string }, { members }: ClusterStatus): string {
  return members.find((member) => member.address === address && member.role !== 'gateway')?.state ?? 'down'
}

/** Renders one line for each condition, with the members that have it. */
function groupedConditions(
  members: readonly { readonly id: string; readonly conditions: readonly ConditionCode[] }[],
  report?: GatewayReport,
): string[] {
  const all = members.flatMap(({ id, conditions }) => conditions.map((code) => ({ id, code })))
  return [...Map.groupBy(all, ({ code }) => code)].flatMap(([code, same]) => {
    const who = listNames(same.map(({ id }) => id))

    // Point to the "rules" line of this output. The usual text of this condition advises running `drover
    // status`, which the user has just done.
    if (code === 'fork/no-rules' && report?.rules)
      return `  ${who}: following without trusted rules (${code}): see "rules" above`
    return conditionLines(who, [code])
  })
}

/** Renders a table of what each master's node serves. */
function profileLines(masters: readonly MasterReport[]): string[] {
  const since = (oldest: number | undefined): string => (oldest === undefined ? 'none' : `from ${oldest}`)
  const rows = masters.flatMap(({ id, profile }) => {
    if (profile === undefined) return []
    const { source, oldest, sideChains, version } = profile
    const ranges = [oldest.state, oldest.stateproofs, oldest.blocks, oldest.receipts].map(since)
    return [[id, source, ...ranges, sideChains, version || '–']]
  })

  const titles = ['node of', 'source', 'state', 'proofs', 'blocks', 'receipts', 'side chains', 'version']
  return rows.length === 0 ? [] : ['', ...formatColumns([titles, ...rows])]
}

const CLIENT_STATE_LABELS = {
  connected: 'connected',
  maintenance: 'under maintenance',
  silent: 'not responding',
  unreachable: 'unreachable',
} as const satisfies Record<Exclude<MasterReport['client'], 'unlinked'>, string>

/** Returns the state of a replica, consistent with its own `/ready` endpoint. */
function stateOf({ phase, conditions }: ReplicaReport): string {
  if (phase === 'ready' && notReadyReason(conditions) !== undefined) return 'not ready'
  return phase === 'catchingUp' ? 'catching up' : phase
}

function conditionLines(id: string, conditions: readonly ConditionCode[]): string[] {
  return conditions.map((code) => `  ${id}: ${conditionText(code)}`)
}

/**
 * Renders a table of the masters with their states. A master's restart position is the oldest record of the
 * feed that it would have to read again after a restart.
 */
export function renderMasters(masters: readonly MasterPosition[]): string {
  const available = masters.filter((master) => master.kind === 'ok')
  const states: Readonly<Record<string, string>> = available[0]?.states ?? {}
  const unavailable = masters.filter((master) => master.kind === 'unavailable')
  const missingIds = findMissingMasters(masters)

  // An unavailable master cannot report its ID. If exactly one master is unavailable and exactly one ID is
  // unaccounted for, assume that they are the same.
  const matchedId = unavailable.length === 1 && missingIds.length === 1 ? missingIds[0] : undefined
  const rows = masters.map((master) => {
    if (master.kind === 'ok')
      return [master.id, states[master.id] ?? '–', master.source ?? '–', String(master.needsFrom), master.url]

    const problem = `${master.url} is unavailable: ${master.reason}`
    return [matchedId ?? '–', states[matchedId ?? ''] ?? '–', '–', '–', problem]
  })

  // Add a row for each master that is known only from the feed.
  const addressText =
    missingIds.length <= unavailable.length
      ? 'one of the unreachable addresses'
      : 'not queried: add it to --master'
  const others =
    matchedId === undefined ? missingIds.map((id) => [id, states[id] ?? '–', '–', '–', addressText]) : []

  return [
    ...formatColumns([['master', 'state', 'source', 'restart position', 'address'], ...rows, ...others]),
    ...available.flatMap(({ id, conditions }) => conditionLines(id, conditions)),
    '',
  ].join('\n')
}

/** Formats how long a replica can be down before the feed deletes records that it needs. */
function retentionText({ feedFirst, feedCoverSeconds }: ReplicaReport): string {
  if (feedFirst === 0) return 'untrimmed'
  return feedCoverSeconds == null ? '–' : durationText(feedCoverSeconds)
}
