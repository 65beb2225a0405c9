/**
 * The token bucket of one API key at this gateway, with the key's allowed methods and usage counters. Tokens
 * are cost units (`costs.ts`).
 */
import type { ApiKey, KeyPolicy } from '#cluster/control/client/api-keys.ts'
import type { Usage } from './usage.ts'
import { OriginList } from '#base/lib/origins.ts'
import { grants, restricts } from '#ethereum/rpc/methods/effects.ts'

/** The default size of a bucket, in seconds of its rate. */
const BURST_SECONDS = 2

/**
 * How many hex digits of the key's hash go into an account's id, to distinguish the key from an earlier one
 * of the same name.
 */
const DIGEST_DIGITS = 6
const ADDRESS_CHARACTERS_MAX = 45

/** The state of one API key, or of one address without a key, in this process. */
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

  /** @param usage the counters to add to. All callers without a key share one set. */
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

  /** The limits and permissions of the key. */
  get terms(): KeyPolicy {
    return this.#terms
  }

  set terms(terms: ApiKey) {
    this.#terms = terms
    this.#id = undefined
    this.#origins = undefined
  }

  /**
   * The ASCII id by which other gateways know the account. It includes the rate, because gateways exchange a
   * cost as the time that this rate needs to refill it.
   */
  get id(): string {
    if (this.#id !== undefined) return this.#id

    const { rate = '', digest = '' } = this.#terms
    const address = this.address?.slice(0, ADDRESS_CHARACTERS_MAX).replace(/[^\w.:]/g, '?')
    this.#id = `${this.name} ${rate} ${address ?? digest.slice(-DIGEST_DIGITS)}`
    return this.#id
  }

  /** The origins that may use the key, or undefined if the key has no list of its own. */
  get origins(): OriginList | undefined {
    const { origins } = this.#terms
    if (origins === undefined) return undefined

    this.#origins ??= new OriginList(origins)
    return this.#origins
  }

  /** The size of the bucket, in units. */
  get burst(): number {
    return this.#terms.burst ?? BURST_SECONDS * (this.#terms.rate ?? Infinity)
  }

  /** The tokens in the bucket as of its last refill. This is negative if the account has overspent. */
  get units(): number {
    return this.#units
  }

  setUnits(units: number, nowMs: number): void {
    this.#units = units
    this.#filledMs = nowMs
  }

  /**
   * Returns true if the key may use a method, or a subscription with a name such as `eth_subscribe:logs`. An
   * entry of `allow` also grants the variants of its method, and one of `deny` also restricts other methods
   * with the same effect.
   */
  allows(name: string): boolean {
    const { allow, deny } = this.terms
    const isAllowed = allow?.some((pattern) => grants(pattern, name)) ?? true
    return isAllowed && deny?.some((pattern) => restricts(pattern, name)) !== true
  }

  /**
   * Refills the bucket, and returns the time until it has `units` tokens. A cost above the burst size needs
   * only a full bucket, and then leaves it negative.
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
