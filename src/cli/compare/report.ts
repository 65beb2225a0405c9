/** Collects the verdicts and latencies of a comparison by method, and renders them. */
import { formatColumns } from '#options/format.ts'
import { type Call, nameOf, type Request } from '#rpc/compare/calls.ts'
import type { Observer } from '#compare/comparison.ts'
import type { Coverage, NotCompared } from '#compare/coverage.ts'
import { requestText } from '#compare/endpoint.ts'
import type { Verdict } from '#rpc/compare/judge.ts'

/** Bounds for a file with many distinct names or errors. The counts stay exact. */
const METHODS_MAX = 500
const FINDINGS_MAX = 200
const VALUE_CHARACTERS_MAX = 200
const KINDS = ['same', 'different', 'refused', 'known', 'skipped'] as const

type Counts = Record<Verdict['kind'], number>
type Percentiles = { readonly p50Ms: number; readonly p99Ms: number } | null

/** The first of several calls of one method and tracer that had the same kind of outcome. */
type Finding = Exclude<Verdict, { kind: 'same' }> & {
  readonly method: string
  /** The method with its tracer. */
  readonly name: string
  count: number
  readonly request?: string
}

export interface Summary {
  readonly total: Counts
  readonly methods: readonly (Counts & {
    readonly method: string
    readonly client: Percentiles
    readonly gateway: Percentiles
  })[]
  readonly findings: readonly Finding[]
  readonly notCompared: readonly NotCompared[]
}

export class Report implements Observer {
  readonly #total = noCounts()
  readonly #methods = new Map<string, Counts & { client: number[]; gateway: number[] }>()
  readonly #findings = new Map<string, Finding>()
  readonly #coverage: Coverage

  constructor(coverage: Coverage) {
    this.#coverage = coverage
  }

  verdict(call: Call, verdict: Verdict, request: Request): void {
    const { method } = call
    const name = nameOf(call)
    this.#coverage.record(call, verdict)
    this.#total[verdict.kind]++
    this.#rowOf(method)[verdict.kind]++
    if (verdict.kind === 'same') return
    const what = verdict.kind === 'different' ? verdict.path : verdict.reason
    const key = `${verdict.kind} ${name} ${what.replaceAll(/(0x)?[\da-f]*\d[\da-f]*/gi, '')}`
    const known = this.#findings.get(key)
    if (known !== undefined) return void known.count++
    const isFailure = verdict.kind === 'different' || verdict.kind === 'refused'
    if (this.#findings.size >= (isFailure ? 2 : 1) * FINDINGS_MAX) return
    // A refusal may concern the batch as a whole.
    const shown = verdict.kind === 'refused' ? request : { calls: [call], isBatch: false }
    const values = verdict.kind === 'different' && {
      client: excerpt(verdict.client),
      gateway: excerpt(verdict.gateway),
    }
    this.#findings.set(key, {
      method,
      name,
      count: 1,
      ...verdict,
      ...values,
      ...(isFailure && { request: requestText(shown) }),
    })
  }

  latency(method: string, { client, gateway }: { readonly client: number; readonly gateway: number }): void {
    const row = this.#rowOf(method)
    row.client.push(client)
    row.gateway.push(gateway)
  }

  summary(): Summary {
    const methods = [...this.#methods]
      .map(([method, row]) => ({
        method,
        ...row,
        client: percentiles(row.client),
        gateway: percentiles(row.gateway),
      }))
      .sort((a, b) => (a.method < b.method ? -1 : 1))
    const findings = [...this.#findings.values()].sort(
      (a, b) => KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind) || b.count - a.count,
    )
    return { total: this.#total, methods, findings, notCompared: this.#coverage.notCompared() }
  }

  #rowOf(name: string) {
    const method = this.#methods.has(name) || this.#methods.size < METHODS_MAX ? name : '(other)'
    const row = this.#methods.get(method) ?? { ...noCounts(), client: [], gateway: [] }
    this.#methods.set(method, row)
    return row
  }
}

/** Renders a summary as text: a table by method, what was not compared, and then the differences and refusals. */
export function renderSummary({ total, methods, findings, notCompared }: Summary): string {
  const reasons = new Map(notCompared.flatMap(({ reason, names }) => names.map((name) => [name, reason])))
  const shown = findings.filter((one) => one.kind !== 'skipped' || reasons.get(one.name) !== one.reason)
  const rows = methods.filter(
    (row) => row.method === '(batch)' || KINDS.some((kind) => kind !== 'skipped' && row[kind] > 0),
  )
  const latency = (of: Percentiles): string => (of === null ? '–' : `${of.p50Ms} / ${of.p99Ms}`)
  const table = formatColumns([
    ['method', ...KINDS, 'client p50 / p99 ms', 'gateway p50 / p99 ms'],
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
      : [`  at       ${finding.path}`, `  client   ${finding.client}`, `  gateway  ${finding.gateway}`]
  return [title, ...details, `  request  ${finding.request}`, '']
}

function excerpt(value: unknown): string {
  const text = JSON.stringify(value) ?? '(absent)'
  return text.length > VALUE_CHARACTERS_MAX ? `${text.slice(0, VALUE_CHARACTERS_MAX)}…` : text
}

function percentiles(samplesMs: readonly number[]): Percentiles {
  const sorted = samplesMs.toSorted((a, b) => a - b)
  const at = (share: number): number => Number((sorted[Math.ceil(share * sorted.length) - 1] ?? 0).toFixed(1))
  return sorted.length === 0 ? null : { p50Ms: at(0.5), p99Ms: at(0.99) }
}

function noCounts(): Counts {
  return { same: 0, different: 0, refused: 0, known: 0, skipped: 0 }
}
