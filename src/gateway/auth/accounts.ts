/**
 * API key authentication: maps the key of a request to its *account*, which has the key's limits, token
 * bucket, usage counters and open WebSockets. If the key table allows anonymous access, each IP address
 * without a key gets an account too. The key table may be replaced at any time.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { ANONYMOUS, type ApiKey, type ApiKeys, API_KEY_PATTERN } from '#cluster/control/client/api-keys.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { OriginList } from '#base/lib/origins.ts'
import { Account } from '#gateway/rate-limit/token-bucket.ts'
import { createUsage, isUnused, moveUsage, type Usage } from '#gateway/rate-limit/usage.ts'

/**
 * The most IP addresses without a key that have an account. At this limit, the accounts without a WebSocket
 * are dropped.
 */
const ADDRESSES_MAX = 65_536

/** Identifies an account among the processes of one gateway. */
export type AccountId = Pick<Account, 'name' | 'address'>

export interface KeyChange {
  readonly event: 'key added' | 'key changed' | 'key removed'
  readonly key: string
}

/** Hashes an API key with keccak256. The key table stores this hex digest instead of the key. */
export function hashApiKey(key: string): string {
  return toHex(keccak256(utf8(key)))
}

/** Looks up accounts by API key, or by address for callers without a key. */
export class Accounts {
  /** The web origins that any of the keys allows. */
  origins = new OriginList([])

  #keys: ApiKeys = new Map()
  readonly #byName = new Map<string, Account>()
  #byDigest = new Map<string | undefined, Account | undefined>()
  /** Cache of valid keys that callers have presented, so that each is hashed only once. */
  readonly #byKey = new Map<string, Account>()
  readonly #byAddress = new Map<string, Account>()

  /**
   * Replaces the key table and returns the changes. Closes the WebSockets of every key that was removed or
   * replaced, or whose allowed methods or origins changed.
   */
  set(keys: ApiKeys): readonly KeyChange[] {
    const names = new Set([...this.#keys.keys(), ...keys.keys()])
    const changes = [...names].flatMap(
      (name) => this.#update(name, this.#keys.get(name), keys.get(name)) ?? [],
    )

    this.#keys = keys
    this.origins = new OriginList([...keys.values()].flatMap(({ origins }) => origins ?? []))
    this.#byDigest = new Map([...keys].map(([name, { digest }]) => [digest, this.#byName.get(name)]))
    this.#byKey.clear()
    return changes
  }

  /**
   * Returns the account of a key. The lookup is by digest, so its timing does not reveal how close a guess
   * was.
   */
  findByKey(key: string): Account | undefined {
    const known = this.#byKey.get(key)
    if (known !== undefined || !API_KEY_PATTERN.test(key)) return known

    const account = this.#byDigest.get(hashApiKey(key))
    if (account !== undefined) this.#byKey.set(key, account)
    return account
  }

  /**
   * Returns the per-address account of a caller without a key, or undefined if the table allows no anonymous
   * access.
   */
  findByAddress(address: string): Account | undefined {
    const anonymous = this.#byName.get(ANONYMOUS)
    const known = this.#byAddress.get(address)
    if (anonymous === undefined || known !== undefined) return known

    if (this.#byAddress.size >= ADDRESSES_MAX) {
      for (const [other, { sockets }] of this.#byAddress) {
        if (sockets.size === 0) this.#byAddress.delete(other)
      }
    }

    const account = new Account(ANONYMOUS, anonymous.terms, { address, usage: anonymous.usage })
    this.#byAddress.set(address, account)
    return account
  }

  /** Returns this process's account for an id that another process of the gateway has sent. */
  find({ name, address }: AccountId): Account | undefined {
    return address === undefined ? this.#byName.get(name) : this.findByAddress(address)
  }

  /** Returns the usage of the keys that were used since the last call, and resets it. */
  takeUsage(): Map<string, Usage> {
    const taken = new Map<string, Usage>()
    for (const [name, { usage }] of this.#byName)
      if (!isUnused(usage)) taken.set(name, moveUsage(usage, createUsage()))
    return taken
  }

  /** Adds the result of another process's `takeUsage`. */
  addUsage(taken: ReadonlyMap<string, Usage>): void {
    for (const [name, more] of taken) {
      const usage = this.#byName.get(name)?.usage
      if (usage !== undefined) moveUsage(more, usage)
    }
  }

  /** Returns the usage counters by the name of the key. */
  usage(): Record<string, Usage> {
    return Object.fromEntries([...this.#byName].map(([name, { usage }]) => [name, usage]))
  }

  /** Applies the change of one key to its accounts. Returns undefined if the key has not changed. */
  #update(name: string, before: ApiKey | undefined, after: ApiKey | undefined): KeyChange | undefined {
    if (JSON.stringify(before) === JSON.stringify(after)) return undefined

    const accounts = [
      this.#byName.get(name) ?? [],
      name === ANONYMOUS ? [...this.#byAddress.values()] : [],
    ].flat()

    // Close the WebSockets if the permissions have changed, because their subscriptions were checked against the
    // old ones.
    if (permissionsOf(before) !== permissionsOf(after)) {
      for (const { sockets } of accounts) {
        for (const close of sockets) close()
      }
    }

    // If the secret is the same, update the accounts in place, so that they keep their token buckets.
    if (before !== undefined && after !== undefined && before.digest === after.digest) {
      for (const account of accounts) account.terms = after
      return { event: 'key changed', key: name }
    }

    // Otherwise replace or remove the accounts. A new key with the same name takes over the usage counters.
    if (name === ANONYMOUS) this.#byAddress.clear()
    const usage = this.#byName.get(name)?.usage ?? createUsage()
    if (after === undefined) this.#byName.delete(name)
    else this.#byName.set(name, new Account(name, after, { usage }))
    return { event: after === undefined ? 'key removed' : 'key added', key: name }
  }
}

/** Serializes the secret of a key and what the key permits, so that two versions of it can be compared. */
function permissionsOf(key: ApiKey | undefined): string {
  return JSON.stringify(
    key && [key.digest, key.allow, key.deny, key.forwardMethods, key.denyMethods, key.origins],
  )
}
