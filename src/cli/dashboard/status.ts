/** Fetches a gateway's status and formats it for `drover status`. */
import { formatColumns } from '#cli/shared/options/format.ts'
import { conditionText, notReadyReason } from '#telemetry/condition-table.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { statusFromGateway } from '#dashboard/model/view-model.ts'
import { independenceOf } from '#dashboard/model/independence.ts'
import type { GatewayStatus, MasterSummary, ReplicaSummary } from '#gateway/status/status.ts'
import { httpRequest, jsonOf } from '#cli/shared/http-request.ts'
import { renderReads, renderSyncProgress } from './status-view.ts'
import { type MasterPosition, findMissingMasters } from '#cli/feed/master-positions.ts'
import type { SyncStatus } from '#rpc/sync-status.ts'
import type { ScheduledFork } from '#chain/fork/rules.ts'
import { describeRules } from '#dashboard/problems.ts'
import { readsOf } from '#dashboard/model/reads.ts'

const TIMEOUT_MS = 5_000
const FORKS_TIMEOUT_MS = 2_000

/**
 * Fetches `/status` from the gateway at `url`.
 *
 * @throws Fault status/no-gateway
 */
export async function fetchStatus(url: string): Promise<GatewayStatus> {
  try {
    return jsonOf(await httpRequest(new URL('/status', url), { timeoutMs: TIMEOUT_MS })) as GatewayStatus
  } catch (cause) {
    throw new Fault(
      'status/no-gateway',
      `cannot get status from the gateway at ${url}: ${messageOf(cause)}. Check that it is running and that --gateway is correct; if it has an --admin-port, use that port`,
      {},
      { cause },
    )
  }
}

/**
 * Fetches the chain's scheduled forks through the gateway. Returns an empty list if no replica responds; the
 * status itself shows why.
 */
export async function fetchNextForks(url: string): Promise<readonly ScheduledFork[]> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'drover_status' })
  const reply = await httpRequest(url, { body, timeoutMs: FORKS_TIMEOUT_MS })
    .then((response) => jsonOf(response) as { result?: { nextForks?: ScheduledFork[] } })
    .catch(() => undefined)
  return reply?.result?.nextForks ?? []
}

/** Fetches the timestamp of a block through the gateway. Returns undefined if that fails. */
export async function fetchTimestamp(url: string, hash: string): Promise<number | undefined> {
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByHash', params: [hash] })
  const reply = await httpRequest(url, { body, timeoutMs: FORKS_TIMEOUT_MS })
    .then((response) => jsonOf(response) as { result?: { timestamp?: string } | null })
    .catch(() => undefined)
  return reply?.result?.timestamp === undefined ? undefined : Number(reply.result.timestamp)
}

function timestampLine(seconds: number): string {
  const age = Math.floor(Date.now() / 1_000) - seconds
  const date = new Date(seconds * 1_000).toUTCString()
  return `timestamp  ${date}, ${age < 0 ? 'ahead of this clock' : `${durationText(age)} ago`}`
}

function syncingLine({ currentBlock, highestBlock }: SyncStatus): string {
  return highestBlock > currentBlock
    ? `syncing    at block ${currentBlock} of ${highestBlock}`
    : 'syncing    the head is not current, and no newer block is known'
}

function forkLine({ key, at }: ScheduledFork): string {
  const days = Math.floor((at - Date.now() / 1_000) / 86_400)
  const date = `${new Date(at * 1_000).toUTCString()}${days > 1 ? `, in ${days} days` : ''}`
  return `next fork  ${key.replace(/(Time|Block)$/, '')}, ${key.endsWith('Time') ? date : `block ${at}`}`
}

/** Renders a gateway's status as text: the verdict, the served head, and tables of replicas and masters. */
export function renderStatus(
  status: GatewayStatus,
  nextForks: readonly ScheduledFork[] = [],
  headTimestamp?: number,
): string {
  const first = Math.max(0, ...status.replicas.map(({ feedFirst }) => feedFirst ?? 0))
  const head =
    status.head === null
      ? 'none yet'
      : `${status.head.number} ${status.head.hash}, age ${status.head.ageSeconds} s`
  // The remedy of this condition refers to `drover status`.
  const memberLines = (id: string, conditions: readonly string[]): string[] =>
    conditions.flatMap((code) =>
      code === 'fork/no-rules' && status.rules
        ? `  ${id}: following without trusted rules (${code}): see "rules" above`
        : conditionLines(id, [code]),
    )
  const lines = [
    verdictOf(status),
    '',
    ...renderReads(readsOf(status)),
    `cluster    ${status.cluster ?? 'unknown'}`,
    `head       ${head}`,
    ...(headTimestamp === undefined ? [] : [timestampLine(headTimestamp)]),
    ...(status.syncing === undefined ? [] : [syncingLine(status.syncing)]),
    `safe       ${status.safe ?? '–'}`,
    `finalized  ${status.finalized ?? '–'}`,
    `verified   ${status.verified ?? '–'}`,
    `requests   ${status.requests}`,
    ...(status.rules
      ? [`rules      ${describeRules(status.rules)}`, `           Next: ${status.rules.remedy}.`]
      : []),
    ...(status.stopped
      ? [`stopped    No source proves block ${status.stopped.block}: ${status.stopped.text}`]
      : []),
    ...nextForks.map(forkLine),
    ...conditionLines('gateway', status.conditions),
    '',
    ...(first > 0 ? [`feed       starts at position ${first}: a new master needs a snapshot`, ''] : []),
    ...formatColumns([
      ['replica', 'state', 'head', 'lag', 'last record', 'in flight', 'feed retention', 'address'],
      ...status.replicas.map((replica) => [
        replica.id,
        stateOf(replica),
        String(replica.head ?? '–'),
        String(replica.lag ?? '–'),
        replica.feedSilentSeconds === null ? '–' : `${replica.feedSilentSeconds} s ago`,
        String(replica.inFlight),
        retentionText(replica),
        replica.address,
      ]),
    ]),
    ...status.replicas.flatMap(({ id, conditions }) => memberLines(id, conditions)),
    ...renderSyncProgress(independenceOf(status)),
    '',
    ...formatColumns([
      ['master', 'client', 'head', 'lag', 'in flight', 'address'],
      ...status.masters.map(({ id, client, head, behind, inFlight, address }) => [
        id,
        CLIENT_STATE_LABELS[client],
        String(head ?? '–'),
        String(behind ?? '–'),
        String(inFlight),
        address,
      ]),
    ]),
    ...status.masters.flatMap(({ id, conditions }) =>
      memberLines(
        id,
        conditions.filter(
          (code) => code.startsWith('fork/') || /^master\/client-(unsupported|syncing)$/.test(code),
        ),
      ),
    ),
    ...profileLines(status.masters),
  ]
  return `${lines.join('\n')}\n`
}

/** Renders a table of what each master's execution client serves. */
function profileLines(masters: readonly MasterSummary[]): string[] {
  const since = (oldest: number | undefined): string => (oldest === undefined ? 'none' : `from ${oldest}`)
  const rows = masters.flatMap(({ id, profile }) => {
    if (profile === undefined) return []
    const { source, oldest, sideChains, version } = profile
    const ranges = [oldest.state, oldest.stateproofs, oldest.blocks, oldest.receipts].map(since)
    return [[id, source, ...ranges, sideChains, version || '–']]
  })
  const titles = ['client of', 'source', 'state', 'proofs', 'blocks', 'receipts', 'side chains', 'version']
  return rows.length === 0 ? [] : ['', ...formatColumns([titles, ...rows])]
}

/** Returns the same verdict that `drover dashboard` shows at the top. */
function verdictOf(status: GatewayStatus): string {
  const { title, effect } = statusFromGateway(status, Date.now()).verdict
  return `${title}. ${effect}`
}

const CLIENT_STATE_LABELS = {
  connected: 'connected',
  maintenance: 'under maintenance',
  silent: 'not responding',
  unreachable: 'unreachable',
  unlinked: 'unknown (master unreachable)',
} as const satisfies Record<MasterSummary['client'], string>

/** Returns the state of a replica, consistent with its own `/ready` endpoint. */
function stateOf({ phase, conditions }: ReplicaSummary): string {
  const isNotReady = phase === 'ready' && notReadyReason(conditions) !== undefined
  return isNotReady ? 'not ready' : phase
}

function conditionLines(id: string, conditions: readonly string[]): string[] {
  return conditions.map((code) => `  ${id}: ${conditionText(code)}`)
}

/** Renders a table of the masters with their states and the feed positions that they need to restart. */
export function renderMasters(masters: readonly MasterPosition[]): string {
  const available = masters.filter((master) => master.kind === 'ok')
  const states: Readonly<Record<string, string>> = available[0]?.states ?? {}
  const silent = masters.filter((master) => master.kind === 'unavailable')
  const missingIds = findMissingMasters(masters)
  // An unavailable master cannot report its ID. If exactly one master is unavailable and exactly one ID is
  // unaccounted for, assume that they are the same.
  const [matchedId] = silent.length === 1 && missingIds.length === 1 ? missingIds : []
  const addressText =
    missingIds.length <= silent.length
      ? 'one of the unreachable addresses'
      : 'not queried: add it to --master'
  const rows = masters.map((master) =>
    master.kind === 'ok'
      ? [master.id, states[master.id] ?? '–', master.source ?? '–', String(master.needsFrom), master.url]
      : [
          matchedId ?? '–',
          states[matchedId ?? ''] ?? '–',
          '–',
          '–',
          `${master.url} is unavailable: ${master.reason}`,
        ],
  )
  const others =
    matchedId === undefined ? missingIds.map((id) => [id, states[id] ?? '–', '–', '–', addressText]) : []
  return [
    ...formatColumns([['master', 'state', 'source', 'restart position', 'address'], ...rows, ...others]),
    ...available.flatMap(({ id, conditions }) => conditionLines(id, conditions)),
    '',
  ].join('\n')
}

/** Formats how long a replica can be down before the feed deletes records that it needs. */
function retentionText({ feedFirst, feedCoverSeconds }: ReplicaSummary): string {
  if (feedFirst === 0) return 'complete'
  return feedCoverSeconds === null ? '–' : durationText(feedCoverSeconds)
}

function durationText(total: number): string {
  const unit = UNITS.find(({ seconds }) => total >= 2 * seconds)
  return unit === undefined ? `${total} s` : `${Math.floor(total / unit.seconds)} ${unit.name}`
}

/** A unit is used once the value reaches two of it, so that 36 hours are not rounded down to one day. */
const UNITS = [
  { name: 'd', seconds: 86_400 },
  { name: 'h', seconds: 3_600 },
  { name: 'min', seconds: 60 },
] as const
