/** What one API key may do and has used at this gateway. Its rate is a token bucket. */
import type { KeyTerms } from '#control/client/api-keys.ts'
import { matches } from './costs.ts'

const BURST_SECONDS = 2

/** Since the start of the gateway. */
export interface Usage {
  calls: number
  units: number
  refusals: number
}

export class Account {
  readonly name: string
  readonly usage: Usage
  /** Closes one of its WebSockets. */
  readonly sockets = new Set<() => void>()
  terms: KeyTerms
  #units = Number.POSITIVE_INFINITY
  #filledMs = 0

  constructor(name: string, terms: KeyTerms, usage: Usage = { calls: 0, units: 0, refusals: 0 }) {
    this.name = name
    this.terms = terms
    this.usage = usage
  }

  allows(method: string): boolean {
    const { allow, deny } = this.terms
    const fits = (pattern: string): boolean => matches(pattern, method)
    return (allow?.some(fits) ?? true) && deny?.some(fits) !== true
  }

  /** Time until these units can be paid. More than the burst is paid from a full bucket, and the rest is a debt. */
  waitMs(units: number, nowMs: number): number {
    const { rate } = this.terms
    if (rate === undefined) return 0
    const burst = this.terms.burst ?? BURST_SECONDS * rate
    this.#units = Math.min(burst, this.#units + ((nowMs - this.#filledMs) * rate) / 1_000)
    this.#filledMs = nowMs
    return (Math.max(0, Math.min(units, burst) - this.#units) * 1_000) / rate
  }

  pay(units: number, calls: number): void {
    if (this.terms.rate !== undefined) this.#units -= units
    this.usage.units += units
    this.usage.calls += calls
  }
}
