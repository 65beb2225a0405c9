/** Collects the verdicts and latencies of a comparison by method. */
import { type Call, nameOf, type Request } from '#ethereum/rpc/compare/calls.ts'
import type { Observer } from './comparison.ts'
import type { Coverage, NotCompared } from './coverage.ts'
import { requestText } from './endpoint.ts'
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'

/** Bounds for a file with many distinct names or errors. The counts stay exact. */
const METHODS_MAX = 500
const FINDINGS_MAX = 200
const VALUE_CHARACTERS_MAX = 200
export const KINDS = ['same', 'different', 'refused', 'known', 'skipped'] as const

type Counts = Record<Verdict['kind'], number>
export type Percentiles = { readonly p50Ms: number; readonly p99Ms: number } | null

/** The first of several calls of one method and tracer that had the same kind of outcome. */
export type Finding = Exclude<Verdict, { kind: 'same' }> & {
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

function percentiles(samplesMs: readonly number[]): Percentiles {
  const sorted = samplesMs.toSorted((a, b) => a - b)
  const at = (share: number): number => Number((sorted[Math.ceil(share * sorted.length) - 1] ?? 0).toFixed(1))
  return sorted.length === 0 ? null : { p50Ms: at(0.5), p99Ms: at(0.99) }
}

function noCounts(): Counts {
  return { same: 0, different: 0, refused: 0, known: 0, skipped: 0 }
}

function excerpt(value: unknown): string {
  const text = JSON.stringify(value) ?? '(absent)'
  return text.length > VALUE_CHARACTERS_MAX ? `${text.slice(0, VALUE_CHARACTERS_MAX)}…` : text
}
