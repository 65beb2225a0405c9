/** Renders the summary of a comparison. */
import { formatColumns } from '#service/options/format.ts'
import { KINDS, type Percentiles, type Finding, type Summary } from './tally.ts'

/** Renders a summary as text: a table by method, what was not compared, and then the differences and refusals. */
export function renderSummary({ total, methods, findings, notCompared }: Summary): string {
  const reasons = new Map(notCompared.flatMap(({ reason, names }) => names.map((name) => [name, reason])))
  const shown = findings.filter((one) => one.kind !== 'skipped' || reasons.get(one.name) !== one.reason)
  const rows = methods.filter(
    (row) => row.method === '(batch)' || KINDS.some((kind) => kind !== 'skipped' && row[kind] > 0),
  )
  const latency = (of: Percentiles): string => (of === null ? '–' : `${of.p50Ms} / ${of.p99Ms}`)
  const table = formatColumns([
    ['method', ...KINDS, 'node p50 / p99 ms', 'gateway p50 / p99 ms'],
    ...rows.map((row) => [
      row.method,
      ...KINDS.map((kind) => String(row[kind] || '–')),
      latency(row.client),
      latency(row.gateway),
    ]),
  ])
  const counts = KINDS.map((kind) => `${total[kind]} ${kind}`).join(', ')
  // Names and messages come from a file and from servers.
  const lines = [
    ...table,
    '',
    ...notCompared.flatMap(({ reason, names }) => [
      `not compared: ${reason}`,
      ...(names.join(' ').match(/\S.{0,100}(?= |$)/g) ?? []).map((line) => `  ${line}`),
    ]),
    '',
    ...shown.flatMap(findingLines),
    ...(shown.at(-1)?.request || shown.length === 0 ? [] : ['']),
    `Calls: ${counts}.`,
  ]
  return lines.map((line) => line.replaceAll(/\p{Cc}/gu, ' ')).join('\n')
}

function findingLines(finding: Finding): string[] {
  const title = `${finding.kind}: ${finding.name}, ${finding.count} ${finding.count === 1 ? 'call' : 'calls'}`
  if (finding.kind === 'known' || finding.kind === 'skipped') return [`${title}: ${finding.reason}`]
  const details =
    finding.kind === 'refused'
      ? [`  gateway  ${finding.reason}`]
      : [`  at       ${finding.path}`, `  node     ${finding.client}`, `  gateway  ${finding.gateway}`]
  return [title, ...details, `  request  ${finding.request}`, '']
}
