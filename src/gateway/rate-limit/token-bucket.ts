/**
 * The token bucket of one API key at this gateway, with the key's allowed methods and usage counters. Tokens
 * are cost units (`costs.ts`).
 */
import type { ApiKey, KeyPolicy } from '#cluster/control/client/api-keys.ts'
import type { Usage } from './usage.ts'
import { OriginList } from '#base/lib/origins.ts'
import { grants, restricts } from '#ethereum/rpc/methods/effects.ts'

const BURST_SECONDS = 2

/** Hex digits of the digest that tell a key from an earlier one of the same name. */
const DIGEST_DIGITS = 6
const ADDRESS_CHARACTERS_MAX = 45

export class Account {
  readonly name: string
  /** The caller's address, if it has no key. */
  readonly address: string | undefined
  readonly usage: Usage
  /** One callback for each open WebSocket of this account, which closes that socket. */
  readonly sockets = new Set<() => void>()
  #terms: ApiKey
  #id: string | undefined
  #origins: OriginList | undefined
  #units = Number.POSITIVE_INFINITY
  #filledMs = 0

  /** @param usage shared by all callers without a key */
  constructor(
    name: string,
    terms: ApiKey,
    { address, usage }: { readonly address?: string; readonly usage: Usage },
  ) {
    this.name = name
    this.address = address
    this.#terms = terms
    this.usage = usage
  }

  get terms(): KeyPolicy {
    return this.#terms
  }

  set terms(terms: ApiKey) {
    this.#terms = terms
    this.#id = this.#origins = undefined
  }

  /** Identifies the account to other gateways, in ASCII. It includes the rate, in which shared costs are expressed. */
  get id(): string {
    if (this.#id !== undefined) return this.#id
    const { rate = '', digest = '' } = this.#terms
    const address = this.address?.slice(0, ADDRESS_CHARACTERS_MAX).replace(/[^\w.:]/g, '?')
    return (this.#id = `${this.name} ${rate} ${address ?? digest.slice(-DIGEST_DIGITS)}`)
  }

  /** Undefined if the key has no origins of its own. */
  get origins(): OriginList | undefined {
    const { origins } = this.#terms
    return origins && (this.#origins ??= new OriginList(origins))
  }

  get burst(): number {
    return this.#terms.burst ?? BURST_SECONDS * (this.#terms.rate ?? Infinity)
  }

  /** The tokens in the bucket as of its last refill. Negative for a debt. */
  get units(): number {
    return this.#units
  }

  setUnits(units: number, nowMs: number): void {
    this.#units = units
    this.#filledMs = nowMs
  }

  /** @param name from `ruleNameOf` */
  allows(name: string): boolean {
    const { allow, deny } = this.terms
    const isAllowed = allow?.some((pattern) => grants(pattern, name)) ?? true
    return isAllowed && deny?.some((pattern) => restricts(pattern, name)) !== true
  }

  /**
   * Refills the bucket and returns the time until `units` can be paid. A cost above the burst size needs a
   * full bucket, and the excess becomes a debt.
   */
  waitMs(units: number, nowMs: number): number {
    const { rate } = this.terms
    if (rate === undefined) return 0
    const { burst } = this
    this.#units = Math.min(burst, this.#units + ((nowMs - this.#filledMs) * rate) / 1_000)
    this.#filledMs = nowMs
    return (Math.max(0, Math.min(units, burst) - this.#units) * 1_000) / rate
  }

  pay(units: number): void {
    if (this.terms.rate !== undefined) this.#units -= units
  }
}
