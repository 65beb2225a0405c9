/**
 * A board for Grafana. Its first rows answer what a person asks first. Below, a row for each role has a panel for each of its metrics, made
 * from their declarations.
 */
import { alerts } from './alerts.ts'
import type { Metric } from './metrics.ts'

const COLUMNS = 24
const HEIGHT = 7
const REQUESTS = 'drover_gateway_requests_total'
const SECONDS = 'drover_gateway_request_seconds'
const SOURCE = { type: 'prometheus', uid: '${datasource}' }
/** `$cluster` and `$instance` are chosen above the board. */
const CHOSEN = 'cluster=~"$cluster", instance=~"$instance"'

const ROLES = [
  ['gateway', 'Gateway'],
  ['replica', 'Replicas'],
  ['master', 'Masters'],
  ['feedhost', 'Feed host'],
  ['snapshots', 'Snapshots'],
  ['control', 'Control store'],
  ['events', 'WebSockets and subscriptions'],
  ['member', 'Overlay'],
  ['process', 'Processes'],
  ['memory', 'Memory'],
] as const

export interface Panel {
  readonly id?: number
  readonly type: string
  readonly title: string
  readonly targets?: readonly Target[]
  readonly panels?: readonly Panel[]
  readonly gridPos?: Place
  readonly [more: string]: unknown
}
interface Target {
  readonly expr: string
  readonly [more: string]: unknown
}
interface Place {
  readonly x: number
  readonly y: number
  readonly w: number
  readonly h: number
}

export function board(metrics: readonly Metric[]): { readonly panels: readonly Panel[] } {
  const details = ROLES.map(([role, title]): Panel => {
    const own = metrics.filter(({ name }) => name.startsWith(`drover_${role}_`))
    return { type: 'row', title, collapsed: true, panels: placed(own.map(panelOf), 0, 3) }
  })
  const left = metrics.filter(({ name }) => !ROLES.some(([role]) => name.startsWith(`drover_${role}_`)))
  if (left.length > 0) throw new Error(`the board has no row for ${left[0]?.name}`)
  const top = [
    ...placed([firing()], 0, 1),
    ...placed(figures(), HEIGHT, 4),
    ...placed(first(), 2 * HEIGHT, 2),
  ]
  const rows = details.map((row, i) => ({ ...row, gridPos: { x: 0, y: 4 * HEIGHT + i, w: COLUMNS, h: 1 } }))
  return {
    ...{
      uid: 'drover',
      title: 'Drover',
      tags: ['drover'],
      schemaVersion: 39,
      editable: true,
      refresh: '10s',
    },
    ...{ time: { from: 'now-1h', to: 'now' }, templating: { list: VARIABLES } },
    panels: numbered([...top, ...rows]),
  }
}

export function expressionsOf(panels: readonly Panel[]): readonly string[] {
  return panels.flatMap(({ targets = [], panels: inner = [] }) => [
    ...targets.map(({ expr }) => expr),
    ...expressionsOf(inner),
  ])
}

const VARIABLES = [
  { name: 'datasource', label: 'Data source', type: 'datasource', query: 'prometheus' },
  ...['cluster', 'instance'].map((name) => ({
    ...{ name, type: 'query', datasource: SOURCE, refresh: 2, includeAll: true, multi: true, allValue: '.*' },
    ...{
      query: `label_values(drover_process_memory_bytes, ${name})`,
      current: { text: 'All', value: '$__all' },
    },
  })),
]

/** The alerts that fire, in the words of the dashboard's verdict. */
function firing(): Panel {
  const expr = 'ALERTS{alertname=~"Drover.+", alertstate="firing"}'
  const hidden = { Time: true, Value: true, __name__: true, alertstate: true }
  return {
    ...{ type: 'table', title: 'What is wrong now', datasource: SOURCE },
    targets: [{ expr, instant: true, format: 'table', refId: 'A' }],
    transformations: [{ id: 'organize', options: { excludeByName: hidden } }],
    fieldConfig: {
      defaults: { noValue: 'All is well: no alert fires.' },
      overrides: [{ matcher: { id: 'byName', options: 'alertname' }, properties: [titles()] }],
    },
  }
}

/** A sentence for each name of an alert. The member stands beside it. */
function titles(): object {
  const texts = alerts({ who: 'It', ahead: 'far' }).map(({ name, title }) => [name, { text: title }])
  return { id: 'mappings', value: [{ type: 'value', options: Object.fromEntries(texts) }] }
}

/** The four figures of the dashboard's page. */
function figures(): readonly Panel[] {
  const stat = (title: string, expr: string, unit: string): Panel => ({
    ...chart(title, [[expr, '']], unit),
    type: 'stat',
  })
  return [
    stat('Block that users see', 'max(drover_gateway_head_block{cluster=~"$cluster"})', 'none'),
    stat('Replicas that answer', 'min(drover_gateway_routable_replicas{cluster=~"$cluster"})', 'none'),
    stat('Requests', `sum(rate(${REQUESTS}{cluster=~"$cluster"}[$__rate_interval]))`, 'reqps'),
    stat('Time to answer, 99 of 100', quantile(0.99, SECONDS, 'cluster=~"$cluster"'), 's'),
  ]
}

function first(): readonly Panel[] {
  const heads = ['drover_master_client_head_block', 'drover_master_head_block', 'drover_replica_head_number']
  return [
    chart(
      'Blocks behind the newest one',
      heads.map((head) => [
        `scalar(max(${heads[0]}{cluster=~"$cluster"})) - ${head}{${CHOSEN}}`,
        '{{instance}}',
      ]),
      'none',
    ),
    chart(
      'Requests by outcome',
      [[`sum by (outcome) (rate(${REQUESTS}{${CHOSEN}}[$__rate_interval]))`, '{{outcome}}']],
      'reqps',
    ),
    chart(
      'Conditions of members',
      ['drover_replica_condition', 'drover_master_condition'].map((name) => [
        `${name}{${CHOSEN}} == 1`,
        '{{instance}} {{code}}',
      ]),
      'none',
    ),
    chart(
      'Processor cores',
      [[`rate(drover_process_cpu_seconds_total{${CHOSEN}}[$__rate_interval])`, '{{instance}}']],
      'none',
    ),
  ]
}

function panelOf({ name, kind, help, labels }: Metric): Panel {
  const legend = ['instance', ...Object.keys(labels)].map((label) => `{{${label}}}`).join(' ')
  const unit = name.includes('_seconds') ? 's' : name.includes('_bytes') ? 'bytes' : 'none'
  const panel = (lines: readonly Line[], of: string): Panel => ({
    ...chart(name, lines, of),
    description: help,
  })
  if (kind === 'gauge') return panel([[`${name}{${CHOSEN}}`, legend]], unit)
  if (kind === 'histogram')
    return panel(
      [0.5, 0.99].map((share) => [quantile(share, name, CHOSEN), `${share * 100} of 100`]),
      unit,
    )
  const rate = `rate(${name}{${CHOSEN}}[$__rate_interval])`
  return panel([[rate, legend]], unit === 'bytes' ? 'Bps' : unit === 's' ? 'none' : 'cps')
}

function quantile(share: number, name: string, matchers: string): string {
  return `histogram_quantile(${share}, sum by (le) (rate(${name}_bucket{${matchers}}[$__rate_interval])))`
}

type Line = readonly [expr: string, legend: string]

function chart(title: string, lines: readonly Line[], unit: string): Panel {
  const targets = lines.map(([expr, legendFormat], i) => ({
    ...{ expr, legendFormat, refId: String.fromCharCode(65 + i), datasource: SOURCE },
  }))
  return {
    ...{ type: 'timeseries', title, datasource: SOURCE, targets },
    fieldConfig: { defaults: { unit, min: 0 }, overrides: [] },
  }
}

/** Side by side, so many in a row. */
function placed(panels: readonly Panel[], top: number, perRow: number): readonly Panel[] {
  const w = COLUMNS / perRow
  return panels.map((panel, i) => ({
    ...panel,
    gridPos: { x: (i % perRow) * w, y: top + Math.floor(i / perRow) * HEIGHT, w, h: HEIGHT },
  }))
}

function numbered(panels: readonly Panel[]): readonly Panel[] {
  let id = 0
  const number = (panel: Panel): Panel => ({
    ...panel,
    id: ++id,
    ...(panel.panels && { panels: panel.panels.map(number) }),
  })
  return panels.map(number)
}
