/**
 * Generates the Grafana dashboard. An overview comes first, followed by a collapsed row for each subsystem with a
 * panel for each of its metrics. A panel's title is the first clause of its metric's help text.
 */
import { ALERTS } from './alerts.ts'
import type { Metric } from './metrics.ts'

const COLUMNS = 24
const HEIGHT = 7
const KEYS_SHOWN = 20
const REQUESTS = 'drover_gateway_requests_total'
const LATENCY = 'drover_gateway_request_duration_seconds'
const CALLS = 'drover_gateway_calls_total'
const CALL_ERRORS = 'drover_gateway_call_errors_total'
const NODE_REQUESTS = 'drover_master_client_requests_total'
const PARTIAL_STATE_CALLS = 'drover_replica_partial_state_calls_total'
const SOURCE = { type: 'prometheus', uid: '${datasource}' }
/** Label matchers for the dashboard's variables. */
const IN_CLUSTER = 'cluster=~"$cluster"'
const SELECTED = `${IN_CLUSTER}, instance=~"$instance"`

/** The title of each row, and the names of the metrics that it shows. */
const ROWS: readonly (readonly [title: string, names: RegExp])[] = [
  ['Gateways', /^drover_gateway_(?!key_)/],
  ['API keys', /^drover_gateway_key_/],
  ['Retryable errors', /^drover_rpc_/],
  ['Replicas', /^drover_replica_/],
  ['Masters', /^drover_master_/],
  ['Feed host', /^drover_feed_host_/],
  ['Snapshots', /^drover_snapshot_/],
  ['Control store', /^drover_control_/],
  ['WebSockets and subscriptions', /^drover_(websocket|subscription)_/],
  ['Gossip', /^drover_gossip_/],
  ['Processes', /^drover_(build|evm|job|datadir|peers|thread|tracing)_/],
  ['Memory', /^drover_memory_/],
]

export interface Panel {
  readonly id?: number
  readonly type: string
  readonly title: string
  readonly targets?: readonly Target[]
  readonly panels?: readonly Panel[]
  readonly gridPos?: GridPosition
  readonly [more: string]: unknown
}
interface Target {
  readonly expr: string
  readonly [more: string]: unknown
}
interface GridPosition {
  readonly x: number
  readonly y: number
  readonly w: number
  readonly h: number
}

/** Builds the dashboard's JSON model. @throws if a metric belongs to no row */
export function grafanaDashboard(metrics: readonly Metric[]) {
  const orphan = metrics.find(({ name }) => !ROWS.some(([, names]) => names.test(name)))
  if (orphan !== undefined)
    throw new Error(`no Grafana row shows ${orphan.name}: add it to ROWS in tools/monitoring/grafana.ts`)
  const overview = [
    ...layOut([firingAlerts()], 0, 1),
    ...layOut(overviewStats(), HEIGHT, 6),
    ...layOut(overviewCharts(), 2 * HEIGHT, 2),
  ]
  const overviewEnd = Math.max(...overview.map(({ gridPos }) => (gridPos?.y ?? 0) + HEIGHT))
  const sections = ROWS.map(([title, names]) => ({
    title,
    panels: metrics.filter(({ name }) => names.test(name)).map(metricPanel),
  }))
  const rows = [...sections, { title: 'Node.js runtime', panels: runtimeCharts() }].map(
    ({ title, panels }, i): Panel => ({
      type: 'row',
      title,
      collapsed: true,
      panels: layOut(panels, 0, 3),
      gridPos: { x: 0, y: overviewEnd + i, w: COLUMNS, h: 1 },
    }),
  )
  return {
    uid: 'drover',
    title: 'Drover',
    tags: ['drover'],
    schemaVersion: 39,
    editable: true,
    refresh: '10s',
    time: { from: 'now-1h', to: 'now' },
    templating: { list: VARIABLES },
    panels: withIds([...overview, ...rows]),
  }
}

/** Lists the PromQL expressions of the panels, including those inside rows. */
export function expressionsOf(panels: readonly Panel[]): readonly string[] {
  return panels.flatMap(({ targets = [], panels: inner = [] }) => [
    ...targets.map(({ expr }) => expr),
    ...expressionsOf(inner),
  ])
}

const VARIABLES = [
  { name: 'datasource', label: 'Data source', type: 'datasource', query: 'prometheus' },
  ...['cluster', 'instance'].map((name) => ({
    name,
    type: 'query',
    datasource: SOURCE,
    refresh: 2,
    includeAll: true,
    multi: true,
    allValue: '.*',
    query: `label_values(drover_build_info, ${name})`,
    current: { text: 'All', value: '$__all' },
  })),
]

/** Builds the table of firing alerts, which shows each alert's title in place of its name. */
function firingAlerts(): Panel {
  const expr = 'ALERTS{alertname=~"Drover.+", alertstate="firing"}'
  const hidden = { Time: true, Value: true, __name__: true, alertstate: true }
  const titles = Object.entries(ALERTS).map(([name, { title }]) => [name, { text: title }])
  const mappings = { id: 'mappings', value: [{ type: 'value', options: Object.fromEntries(titles) }] }
  return {
    type: 'table',
    title: 'Firing alerts',
    datasource: SOURCE,
    targets: [{ expr, instant: true, format: 'table', refId: 'A' }],
    transformations: [{ id: 'organize', options: { excludeByName: hidden } }],
    fieldConfig: {
      defaults: { noValue: 'No alerts are firing.' },
      overrides: [{ matcher: { id: 'byName', options: 'alertname' }, properties: [mappings] }],
    },
  }
}

function overviewStats(): readonly Panel[] {
  const stat = (title: string, expr: string, unit: string): Panel => ({
    ...chart(title, [[expr, '']], unit),
    type: 'stat',
  })
  return [
    stat(
      'Reads served without the node',
      `${servedReads(LOCAL_SOURCES)} / ${servedReads('')}`,
      'percentunit',
    ),
    stat('Served head', `max(drover_gateway_head_block{${IN_CLUSTER}})`, 'none'),
    stat('Routable replicas', `min(drover_gateway_routable_replicas{${IN_CLUSTER}})`, 'none'),
    stat('Request rate', `sum(rate(${REQUESTS}{${IN_CLUSTER}}[$__rate_interval]))`, 'reqps'),
    stat(
      'Forwarded call rate',
      `sum(rate(drover_gateway_forwarded_calls_total{${IN_CLUSTER}}[$__rate_interval]))`,
      'cps',
    ),
    stat('Latency (p99)', quantile(0.99, LATENCY, IN_CLUSTER), 's'),
  ]
}

const LOCAL_SOURCES = ', source=~"gateway|cache|replica"'

/** Builds the rate of the reads that were served, by the definition in docs/operations/monitoring.md. */
function servedReads(matchers: string): string {
  const reads = `${IN_CLUSTER}, method!~".*_send.*Transaction.*"${matchers}`
  const unserved = `sum(rate(${CALL_ERRORS}{${reads}, code=~"-32005|-32002|-32603"}[$__rate_interval]))`
  return `(sum(rate(${CALLS}{${reads}}[$__rate_interval])) - (${unserved} or vector(0)))`
}

function overviewCharts(): readonly Panel[] {
  const heads = ['drover_master_client_head_block', 'drover_master_head_block', 'drover_replica_head_block']
  const rateBy = (labels: string, name: string): string =>
    `sum by (${labels}) (rate(${name}{${SELECTED}}[$__rate_interval]))`
  const p99BySource = `histogram_quantile(0.99, ${rateBy('source, le', 'drover_gateway_call_duration_seconds_bucket')})`
  const hits = `sum by (instance) (rate(${PARTIAL_STATE_CALLS}{${SELECTED}, outcome="hit"}[$__rate_interval]))`
  const hitRatio = `${hits} / (${rateBy('instance', PARTIAL_STATE_CALLS)} > 0)`
  return [
    chart(
      'Calls from callers, and requests to each node',
      [
        [`sum(rate(${CALLS}{${IN_CLUSTER}}[$__rate_interval]))`, 'callers'],
        [rateBy('instance', NODE_REQUESTS), 'node of {{instance}}'],
      ],
      'reqps',
    ),
    chart('Requests to the nodes by cause', [[rateBy('cause', NODE_REQUESTS), '{{cause}}']], 'reqps'),
    chart('Calls by replica', [[rateBy('instance', 'drover_replica_calls_total'), '{{instance}}']], 'cps'),
    chart('Hit ratio of replicas with partial state', [[hitRatio, '{{instance}}']], 'percentunit'),
    chart(
      'Saturation',
      ['gateway', 'replica', 'master'].map((role) => [
        `drover_${role}_saturation_ratio{${SELECTED}}`,
        `${role} {{instance}}`,
      ]),
      'percentunit',
    ),
    chart('Calls by who answered', [[rateBy('source', CALLS), '{{source}}']], 'cps'),
    chart(
      'Top forwarded methods',
      [
        [
          `topk(10, ${rateBy('method, reason', 'drover_gateway_forwarded_calls_total')})`,
          '{{method}} {{reason}}',
        ],
      ],
      'cps',
    ),
    chart('Call latency by who answered (p99)', [[p99BySource, '{{source}}']], 's'),
    chart(
      'Retryable errors by reason',
      [[`${rateBy('reason', 'drover_rpc_retryable_errors_total')} > 0`, '{{reason}}']],
      'cps',
    ),
    chart(
      'Blocks behind the node',
      heads.map((head) => [`scalar(max(${heads[0]}{${IN_CLUSTER}})) - ${head}{${SELECTED}}`, '{{instance}}']),
      'none',
    ),
    chart(
      'Requests by outcome',
      [[`sum by (outcome) (rate(${REQUESTS}{${SELECTED}}[$__rate_interval]))`, '{{outcome}}']],
      'reqps',
    ),
    chart(
      'Active health conditions',
      ['gateway', 'replica', 'master'].map((role) => [
        `drover_${role}_condition{${SELECTED}} == 1`,
        '{{instance}} {{code}}',
      ]),
      'none',
    ),
    chart(
      'CPU usage (cores)',
      [[`rate(process_cpu_seconds_total{${SELECTED}}[$__rate_interval])`, '{{instance}}']],
      'none',
    ),
  ]
}

/** Plots a selection of the standard series of the Prometheus client library. */
function runtimeCharts(): readonly Panel[] {
  const gauge = (title: string, name: string, unit: string): Panel =>
    chart(title, [[`${name}{${SELECTED}}`, '{{instance}}']], unit)
  const gcTime = `sum by (instance) (rate(nodejs_gc_duration_seconds_sum{${SELECTED}}[$__rate_interval]))`
  return [
    gauge('Resident memory', 'process_resident_memory_bytes', 'bytes'),
    gauge('Open file descriptors', 'process_open_fds', 'none'),
    chart('Uptime', [[`time() - process_start_time_seconds{${SELECTED}}`, '{{instance}}']], 's'),
    gauge('Main thread heap usage', 'nodejs_heap_size_used_bytes', 'bytes'),
    gauge('Sampled event loop lag (p99)', 'nodejs_eventloop_lag_p99_seconds', 's'),
    chart('Main thread time in garbage collection', [[gcTime, '{{instance}}']], 'percentunit'),
  ]
}

/** Plots a gauge as it is, a counter as a rate, and a histogram as p50 and p99. Keys are summed over the gateways. */
function metricPanel({ name, kind, help, labels }: Metric): Panel {
  const [title = help] = help.split(/[,:.]/)
  const names = Object.keys(labels)
  const isByKey = names.includes('key')
  const legend = (isByKey ? names : ['instance', ...names]).map((label) => `{{${label}}}`).join(' ')
  const unit = unitOf(name)
  const panel = (lines: readonly Line[], shownIn: string): Panel => ({
    ...chart(title, lines, shownIn),
    description: `${help} (\`${name}\`)`,
  })
  if (kind === 'gauge') return panel([[`${name}{${SELECTED}}`, legend]], unit)
  if (kind === 'histogram')
    return panel(
      [0.5, 0.99].map((q) => [quantile(q, name, SELECTED), `p${q * 100}`]),
      unit,
    )
  const rate = `rate(${name}{${SELECTED}}[$__rate_interval])`
  const shown = isByKey ? `topk(${KEYS_SHOWN}, sum by (${names.join(', ')}) (${rate}))` : rate
  return panel([[shown, legend]], rateUnitOf(unit))
}

function unitOf(name: string): string {
  if (name.endsWith('_ratio')) return 'percentunit'
  if (name.endsWith('_timestamp_seconds')) return 'none'
  if (name.includes('_seconds')) return 's'
  return name.includes('_bytes') ? 'bytes' : 'none'
}

/** Returns Grafana's unit for the rate per second of a counter that has the given unit. */
function rateUnitOf(unit: string): string {
  if (unit === 'bytes') return 'Bps'
  return unit === 's' ? 'none' : 'cps'
}

function quantile(q: number, name: string, matchers: string): string {
  return `histogram_quantile(${q}, sum by (le) (rate(${name}_bucket{${matchers}}[$__rate_interval])))`
}

type Line = readonly [expr: string, legend: string]

function chart(title: string, lines: readonly Line[], unit: string): Panel {
  const targets = lines.map(([expr, legendFormat], i) => ({
    expr,
    legendFormat,
    refId: String.fromCharCode(65 + i),
    datasource: SOURCE,
  }))
  return {
    type: 'timeseries',
    title,
    datasource: SOURCE,
    targets,
    fieldConfig: { defaults: { unit, min: 0 }, overrides: [] },
  }
}

/** Arranges panels in a grid that starts at `top`. */
function layOut(panels: readonly Panel[], top: number, perRow: number): readonly Panel[] {
  const w = COLUMNS / perRow
  return panels.map((panel, i) => ({
    ...panel,
    gridPos: { x: (i % perRow) * w, y: top + Math.floor(i / perRow) * HEIGHT, w, h: HEIGHT },
  }))
}

function withIds(panels: readonly Panel[]): readonly Panel[] {
  let id = 0
  const withId = (panel: Panel): Panel => ({
    ...panel,
    id: ++id,
    ...(panel.panels && { panels: panel.panels.map(withId) }),
  })
  return panels.map(withId)
}
