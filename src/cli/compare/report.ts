/**
 * Renders the result of `drover compare`: whether it passed, the calls by outcome, the failures, and the
 * forecast of how much of the replayed traffic needs no node, and of the cores that it takes.
 */
import { formatColumns } from '#service/options/format.ts'
import type { Forecast } from './forecast.ts'
import type { Cores } from './member-cost.ts'
import type { NodeCost } from './node-cost.ts'
import { limitReasons, type ReasonCount } from './reasons.ts'
import type { Run } from './run.ts'
import { type Finding, KINDS, type Percentiles, type Summary } from './tally.ts'

/** The most rows that each list shows without `--summary`. */
const ROWS_MAX = 5
const METHODS_NAMED_MAX = 2
/** The explanation that follows the count of each kind of outcome. */
const MEANINGS = {
  same: 'Drover answered as the node did',
  different: '',
  refused: 'the node serves them, and the gateway does not',
  known: 'explained in docs/reference/differences-from-geth.md',
  forwarded: 'not compared, because the node answered for Drover',
  skipped: 'not compared',
} satisfies Record<(typeof KINDS)[number], string>

/** Returns whether a run has passed, and a sentence or two that report this. */
export function verdictOf({ summary, abortReason }: Pick<Run, 'summary' | 'abortReason'>): {
  readonly ok: boolean
  readonly text: string
} {
  const { calls, total } = summary
  const compared = total.same + total.known + total.different

  const failures: string[] = []
  if (total.different > 0)
    failures.push(`Drover differs from the node in ${plural(total.different, 'call')}.`)
  if (total.refused > 0) failures.push(`The gateway refused ${plural(total.refused, 'call')}.`)
  if (compared === 0) failures.push(`Nothing was compared, of ${plural(calls, 'call')}.`)
  if (abortReason !== undefined) failures.push(`The run stopped early: ${abortReason}.`)
  if (failures.length > 0) return { ok: false, text: `Failed. ${failures.join(' ')}` }

  const answered = `${numberText(compared)} of ${plural(calls, 'call')}`
  return { ok: true, text: `Passed. Drover itself answered ${answered}, with no unexpected difference.` }
}

/**
 * Renders a run as text.
 *
 * @param detail `full` adds a table by method and the methods that were not compared, and shortens no list
 */
export function renderRun(run: Run, detail: 'brief' | 'full'): string {
  const { summary, forecast, notes } = run
  const rowsMax = detail === 'full' ? Infinity : ROWS_MAX

  const paragraphs: (readonly string[])[] = [
    [verdictOf(run).text],
    outcomeLines(run, rowsMax),
    ...failureParagraphs(summary.findings, rowsMax),
  ]
  if (forecast !== undefined) paragraphs.push(forecastLines(forecast, summary.calls, rowsMax))
  if (detail === 'full') paragraphs.push(methodLines(summary), coverageLines(summary), notes)
  else
    paragraphs.push(notes, [
      'Add --summary for the counts and latency of each method, and those not compared.',
    ])

  // Replace control characters, because names and messages come from a file and from servers.
  return paragraphs
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.map((line) => line.replaceAll(/\p{Cc}/gu, ' ')).join('\n'))
    .join('\n\n')
}

function outcomeLines({ requests, firstBlock, summary }: Run, rowsMax: number): string[] {
  const { calls, total, reasons } = summary
  const width = numberText(calls).length
  const countText = (count: number): string => numberText(count).padStart(width)

  const lines = [`${plural(calls, 'call')} in ${plural(requests, 'request')}, from block ${firstBlock} on:`]
  for (const kind of KINDS) {
    const meaning = total[kind] > 0 ? MEANINGS[kind] : ''
    lines.push(`  ${countText(total[kind])} ${kind}${meaning && `: ${meaning}`}`)
    for (const row of limitReasons(reasons[kind] ?? [], rowsMax))
      lines.push(`      ${countText(row.count)} ${reasonText(row)}`)
  }
  return lines
}

/**
 * Renders one paragraph, with an example request, for each group of similar calls (`Finding`) that differed
 * or that the gateway refused.
 */
function failureParagraphs(findings: readonly Finding[], rowsMax: number): string[][] {
  const all = findings.flatMap((finding) => {
    const { kind, name, count, request } = finding
    if (kind !== 'different' && kind !== 'refused') return []

    const details =
      kind === 'refused'
        ? [`  gateway  ${finding.reason}`]
        : [`  at       ${finding.path}`, `  node     ${finding.client}`, `  gateway  ${finding.gateway}`]
    return [[`${kind}: ${name}, ${plural(count, 'call')}`, ...details, `  request  ${request}`]]
  })
  if (all.length <= rowsMax) return all

  return [...all.slice(0, rowsMax), [`--summary shows ${numberText(all.length - rowsMax)} more.`]]
}

function forecastLines({ share, staying, cores, node }: Forecast, calls: number, rowsMax: number): string[] {
  const rows = limitReasons(staying, rowsMax)
  return [
    `Forecast: ${percentText(share)} of these calls need no node.${rows.length > 0 ? ' The rest stay on it:' : ''}`,
    ...rows.map((row) => `  ${percentText(row.count / calls).padStart(7)} ${reasonText(row)}`),
    coresText(cores),
    nodeText(node),
  ]
}

function coresText(cores: Cores): string {
  if (cores.kind === 'unknown') return `The cores were not measured: ${cores.reason}.`

  const { rate, replicas, gateways } = cores
  const needed = `replicas need about ${replicas.toFixed(2)} cores in all, and gateways ${gateways.toFixed(2)}`
  return `At ${plural(rate, 'request')} a second, ${needed}.`
}

function nodeText(node: NodeCost): string {
  if (node.kind === 'unknown') return `The node's cores were not measured: ${node.reason}.`

  const { rate, cores, process } = node
  return `To serve ${plural(rate, 'request')} a second itself, the node (${process}) needs about ${cores.toFixed(2)} cores.`
}

function methodLines({ methods }: Summary): string[] {
  const latencyText = (of: Percentiles): string => (of === null ? '–' : `${of.p50Ms} / ${of.p99Ms}`)
  const rows = methods.map((row) => {
    const calls = KINDS.reduce((sum, kind) => sum + row[kind], 0)
    return [
      row.method,
      ...KINDS.map((kind) => String(row[kind] || '–')),
      row.forwarded === 0 ? '–' : percentText(row.forwarded / calls),
      latencyText(row.client),
      latencyText(row.gateway),
    ]
  })

  const header = ['method', ...KINDS, 'forwarded share', 'node p50 / p99 ms', 'gateway p50 / p99 ms']
  return formatColumns([header, ...rows])
}

/** Lists the methods that were not compared under each reason, wrapped at about 100 columns. */
function coverageLines({ notCompared }: Summary): string[] {
  return notCompared.flatMap(({ reason, names }) => [
    `not compared: ${reason}`,
    ...(names.join(' ').match(/\S.{0,100}(?= |$)/g) ?? []).map((line) => `  ${line}`),
  ])
}

function reasonText({ reason, methods }: ReasonCount): string {
  if (methods.length === 0) return reason

  const more = methods.length > METHODS_NAMED_MAX ? ', …' : ''
  return `${reason} (${methods.slice(0, METHODS_NAMED_MAX).join(', ')}${more})`
}

function plural(count: number, noun: string): string {
  return `${numberText(count)} ${noun}${count === 1 ? '' : 's'}`
}

function numberText(count: number): string {
  return count.toLocaleString('en')
}

function percentText(share: number): string {
  return `${(100 * share).toFixed(1)} %`
}
