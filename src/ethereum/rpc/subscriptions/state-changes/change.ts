/**
 * The event that reports a block's changed accounts and slots to callers, and how a filter *narrows* it to
 * the wanted keys (docs/develop/state-changes.md). A replica narrows the events that `drover_getStateChanges`
 * returns, and a gateway narrows one unfiltered event for each of its subscribers, with the same result.
 *
 * A key is *plain* if it is an address or a slot, and *hashed* if only its keccak-256 hash is known.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'

type Storage = Record<string, Record<string, string>>

/** Changed keys with their values. A key whose preimage is unknown is in the fields that begin with `hashed`. */
export type StateDelta = {
  /** A deleted account is null. */
  readonly accounts: Record<string, Json>
  readonly storage: Storage
  /** Accounts that have lost all their slots. */
  readonly clearedStorage?: string[]
  /** Accounts whose cleared storage a reorg has restored. Their slots are not listed. */
  readonly invalidatedStorage?: string[]
  readonly hashedAccounts?: Record<string, Json>
  readonly hashedStorage?: Storage
  readonly hashedClearedStorage?: string[]
  readonly hashedInvalidatedStorage?: string[]
}

/** One event: the changes that turn the state of the previous event into the state of this block. */
export type StateChange = StateDelta & {
  readonly number: string
  readonly hash: BlockHash
  readonly parentHash: BlockHash
  /** If true, the block is the common ancestor of the old branch and the new one. */
  readonly reorg: boolean
}

/** The result of `drover_getStateChanges`. */
export type StatePage = { readonly changes: StateChange[]; readonly cursor: string; readonly more: boolean }

/** Maps each wanted key, in the form in which an event may have it, to its plain form. */
type Keys = ReadonlyMap<string, string>

/** A filter's lists, for plain and for hashed keys. An absent list matches every key. */
export type StateMatcher = Readonly<
  Record<'plain' | 'hashed', { readonly addresses: Keys | undefined; readonly slots: Keys | undefined }>
>

/**
 * The most keys of a filter that are looked up one by one. For more, it is cheaper to scan the keys of the
 * event.
 */
const LOOKUPS_MAX = 16

/** Hashes the keys of a filter. */
export function matcherOf({ address, slots }: StateFilter): StateMatcher {
  const index = (formOf: (key: Hex) => Hex): StateMatcher['plain'] => ({
    addresses: address && new Map(address.map((key) => [formOf(key), key])),
    slots: slots && new Map(slots.map((key) => [formOf(key), key])),
  })
  return { plain: index((key) => key), hashed: index((key) => toHex(transientKeccak256(fromHex(key)))) }
}

/** Returns a delta that has all fields, for the caller to fill. */
export function emptyDelta(): Required<StateDelta> {
  const lists = { clearedStorage: [], invalidatedStorage: [] }
  const hashedLists = { hashedClearedStorage: [], hashedInvalidatedStorage: [] }
  return { accounts: {}, storage: {}, ...lists, hashedAccounts: {}, hashedStorage: {}, ...hashedLists }
}

/**
 * Returns the part of an event that a filter selects. Hashed keys that the filter names become plain, and optional
 * fields that are empty are left out.
 */
export function narrow(change: StateChange, matcher: StateMatcher): StateChange {
  const out = emptyDelta()
  copyAccounts(change, matcher, out)
  // An empty list of slots selects no storage at all.
  if (matcher.plain.slots?.size !== 0) copyStorage(change, matcher, out)

  const { number, hash, parentHash, reorg } = change
  const { accounts, storage, ...optional } = out
  const present = Object.entries(optional).filter(([, field]) => Object.keys(field).length > 0)
  return { number, hash, parentHash, reorg, accounts, storage, ...Object.fromEntries(present) }
}

/** Copies the accounts that a filter selects to `out`. */
function copyAccounts(change: StateDelta, { plain, hashed }: StateMatcher, out: Required<StateDelta>): void {
  for (const [address, fields] of select(change.accounts, plain.addresses)) out.accounts[address] = fields

  const target = hashed.addresses === undefined ? out.hashedAccounts : out.accounts
  for (const [hash, fields] of select(change.hashedAccounts, hashed.addresses))
    target[hashed.addresses?.get(hash) ?? hash] = fields
}

/** Copies the slots that a filter selects to `out`, and its accounts whose storage was cleared or invalidated. */
function copyStorage(change: StateDelta, { plain, hashed }: StateMatcher, out: Required<StateDelta>): void {
  for (const [address, slots] of select(change.storage, plain.addresses))
    for (const [slot, value] of select(slots, plain.slots)) (out.storage[address] ??= {})[slot] = value

  // A hashed slot becomes plain only if the filter names both its address and its key.
  for (const [account, slots] of select(change.hashedStorage, hashed.addresses))
    for (const [hash, value] of select(slots, hashed.slots)) {
      const address = hashed.addresses?.get(account)
      const slot = hashed.slots?.get(hash)
      if (address !== undefined && slot !== undefined) (out.storage[address] ??= {})[slot] = value
      else (out.hashedStorage[account] ??= {})[hash] = value
    }

  const namesAddresses = hashed.addresses !== undefined
  for (const [list, hashedList] of LISTS) {
    out[list].push(...named(change[list], plain.addresses))
    out[namesAddresses ? list : hashedList].push(...named(change[hashedList], hashed.addresses))
  }
}

/** The fields of a delta that list accounts, each with its counterpart for hashed addresses. */
const LISTS = [
  ['clearedStorage', 'hashedClearedStorage'],
  ['invalidatedStorage', 'hashedInvalidatedStorage'],
] as const

/** Lists the entries of a record whose keys are wanted. */
function select<T>(record: Record<string, T> = {}, wanted: Keys | undefined): [key: string, value: T][] {
  const keys = wanted !== undefined && wanted.size <= LOOKUPS_MAX ? [...wanted.keys()] : Object.keys(record)
  return keys
    .filter((key) => key in record && wanted?.has(key) !== false)
    .map((key) => [key, record[key] as T])
}

/** Returns the wanted accounts of a list in their plain form, or the whole list if every account is wanted. */
function named(accounts: readonly string[] = [], wanted: Keys | undefined): readonly string[] {
  return wanted === undefined ? accounts : accounts.flatMap((account) => wanted.get(account) ?? [])
}
