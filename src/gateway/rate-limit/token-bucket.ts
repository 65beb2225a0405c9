/**
 * The token bucket of one API key at this gateway, with the key's allowed methods and usage counters. Tokens
 * are cost units (`costs.ts`).
 */
import type { KeyPolicy } from '#control/client/api-keys.ts'
import { matches } from './costs.ts'

const BURST_SECONDS = 2

/** Usage counters since the gateway started. */
export interface Usage {
  calls: number
  units: number
  rejections: number
}

export class Account {
  readonly name: string
  /** The caller's address, if it has no key. */
  readonly address: string | undefined
  readonly usage: Usage
  /** One callback for each open WebSocket of this account, which closes that socket. */
  readonly sockets = new Set<() => void>()
  terms: KeyPolicy
  #units = Number.POSITIVE_INFINITY
  #filledMs = 0

  /** @param keyless for a caller without a key: its address, and the counters that all such callers share */
  constructor(name: string, terms: KeyPolicy, keyless?: { readonly address: string; readonly usage: Usage }) {
    this.name = name
    this.address = keyless?.address
    this.terms = terms
    this.usage = keyless?.usage ?? { calls: 0, units: 0, rejections: 0 }
  }

  /** The tokens in the bucket as of its last refill. Negative for a debt. */
  get units(): number {
    return this.#units
  }

  setUnits(units: number, nowMs: number): void {
    this.#units = units
    this.#filledMs = nowMs
  }

  allows(method: string): boolean {
    const { allow, deny } = this.terms
    const fits = (pattern: string): boolean => matches(pattern, method)
    return (allow?.some(fits) ?? true) && deny?.some(fits) !== true
  }

  /**
   * Refills the bucket and returns the time until `units` can be paid. A cost above the burst size needs a
   * full bucket, and the excess becomes a debt.
   */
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
