/**
 * Collects the outcomes and latencies of `drover compare` by method. Similar calls whose outcome needs an
 * explanation, such as a difference in the same field, are grouped into one *finding*.
 */
import { type Call, nameOf, type Request } from '#ethereum/rpc/compare/calls.ts'
import type { Coverage, NotCompared } from './coverage.ts'
import { requestText } from './endpoint.ts'
import type { Outcome } from './outcome.ts'
import { type ReasonCount, Reasons, withoutNumbers } from './reasons.ts'

/**
 * The most methods and findings that are kept, because a replayed file may have any number of distinct names
 * and errors. The totals stay exact beyond these limits.
 */
const METHODS_MAX = 500
const FINDINGS_MAX = 200
const VALUE_CHARACTERS_MAX = 200

/** The kinds of outcome, in the order in which the report lists them. */
export const KINDS = ['same', 'different', 'refused', 'known', 'forwarded', 'skipped'] as const

type Counts = Record<Outcome['kind'], number>
export type Percentiles = { readonly p50Ms: number; readonly p99Ms: number } | null

/**
 * A group of calls with the same method, tracer and outcome. It has the details of the first call, and the
 * number of calls.
 */
export type Finding = Exclude<Outcome, { kind: 'same' | 'forwarded' }> & {
  readonly method: string
  /** The method with its tracer. */
  readonly name: string
  count: number
  readonly request?: string
}

export interface Summary {
  /** The sum of `total`. Each call of a batch counts. */
  readonly calls: number
  readonly total: Counts
  /**
   * Why calls were `known` (they have a documented difference), `forwarded` or `skipped`. The counts in each
   * list add up to the total of that kind.
   */
  readonly reasons: Partial<Record<Outcome['kind'], readonly ReasonCount[]>>
  readonly methods: readonly (Counts & {
    readonly method: string
    readonly client: Percentiles
    readonly gateway: Percentiles
  })[]
  readonly findings: readonly Finding[]
  readonly notCompared: readonly NotCompared[]
}

/** Counts the outcomes of a run, and keeps an example of each finding. */
export class Report {
  readonly #total = noCounts()
  readonly #methods = new Map<string, Counts & { client: number[]; gateway: number[] }>()
  readonly #findings = new Map<string, Finding>()
  readonly #reasons = { known: new Reasons(), forwarded: new Reasons(), skipped: new Reasons() }
  readonly #coverage: Coverage

  constructor(coverage: Coverage) {
    this.#coverage = coverage
  }

  record(call: Call, verdict: Outcome, request: Request): void {
    const { method } = call
    const name = nameOf(call)

    this.#coverage.record(call, verdict)
    this.#total[verdict.kind]++
    this.#rowOf(method)[verdict.kind]++
    if (verdict.kind === 'same') return

    const isFailure = verdict.kind === 'different' || verdict.kind === 'refused'
    if (!isFailure) this.#reasons[verdict.kind].add(verdict.reason, method)
    if (verdict.kind === 'forwarded') return

    // Add the call to an existing finding if their reasons, or the paths of their differences, are equal
    // apart from numbers.
    const what = verdict.kind === 'different' ? verdict.path : verdict.reason
    const key = `${verdict.kind} ${name} ${withoutNumbers(what)}`
    const existing = this.#findings.get(key)
    if (existing !== undefined) {
      existing.count++
      return
    }

    // Give failures a higher limit, so that harmless findings cannot crowd them out.
    const findingsMax = isFailure ? 2 * FINDINGS_MAX : FINDINGS_MAX
    if (this.#findings.size >= findingsMax) return

    // Show the whole request of a refusal, because the gateway may have refused the batch and not this call.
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

    const { known, forwarded, skipped } = this.#reasons
    return {
      calls: KINDS.reduce((sum, kind) => sum + this.#total[kind], 0),
      total: this.#total,
      reasons: { known: known.list(), forwarded: forwarded.list(), skipped: skipped.list() },
      methods,
      findings,
      notCompared: this.#coverage.notCompared(),
    }
  }

  /** Returns a method's counts and latencies. The methods beyond `METHODS_MAX` share one row. */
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
  return { same: 0, different: 0, refused: 0, known: 0, forwarded: 0, skipped: 0 }
}

function excerpt(value: unknown): string {
  const text = JSON.stringify(value) ?? '(absent)'
  return text.length > VALUE_CHARACTERS_MAX ? `${text.slice(0, VALUE_CHARACTERS_MAX)}…` : text
}
