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
import { EventIndex, type Keys } from './event-index.ts'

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

/** A filter's lists, for plain and for hashed keys. An absent list matches every key. */
export type StateMatcher = Readonly<
  Record<'plain' | 'hashed', { readonly addresses: Keys | undefined; readonly slots: Keys | undefined }>
>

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
 *
 * @param index pass the same one for all filters of an event, so that each costs only its own keys and its result
 */
export function narrow(change: StateChange, matcher: StateMatcher, index = new EventIndex()): StateChange {
  const out = emptyDelta()
  copyAccounts(change, matcher, { index, out })
  // An empty list of slots selects no storage at all.
  if (matcher.plain.slots?.size !== 0) copyStorage(change, matcher, { index, out })

  const { number, hash, parentHash, reorg } = change
  const { accounts, storage, ...optional } = out
  const present = Object.entries(optional).filter(([, field]) => Object.keys(field).length > 0)
  return { number, hash, parentHash, reorg, accounts, storage, ...Object.fromEntries(present) }
}

interface Copy {
  readonly index: EventIndex
  readonly out: Required<StateDelta>
}

/** Copies the accounts that a filter selects to `out`. */
function copyAccounts(change: StateDelta, { plain, hashed }: StateMatcher, { index, out }: Copy): void {
  for (const [address, fields] of index.select(change.accounts, plain.addresses))
    out.accounts[address] = fields

  const target = hashed.addresses === undefined ? out.hashedAccounts : out.accounts
  for (const [hash, fields] of index.select(change.hashedAccounts, hashed.addresses))
    target[hashed.addresses?.get(hash) ?? hash] = fields
}

/** Copies the slots that a filter selects to `out`, and its accounts whose storage was cleared or invalidated. */
function copyStorage(change: StateDelta, { plain, hashed }: StateMatcher, { index, out }: Copy): void {
  for (const [address, slots] of index.selectStorage(change.storage, plain))
    for (const [slot, value] of index.select(slots, plain.slots)) (out.storage[address] ??= {})[slot] = value

  // A hashed slot becomes plain only if the filter names both its address and its key.
  for (const [account, slots] of index.selectStorage(change.hashedStorage, hashed))
    for (const [hash, value] of index.select(slots, hashed.slots)) {
      const address = hashed.addresses?.get(account)
      const slot = hashed.slots?.get(hash)
      if (address !== undefined && slot !== undefined) (out.storage[address] ??= {})[slot] = value
      else (out.hashedStorage[account] ??= {})[hash] = value
    }

  const namesAddresses = hashed.addresses !== undefined
  for (const [list, hashedList] of LISTS) {
    out[list].push(...index.selectNamed(change[list], plain.addresses))
    out[namesAddresses ? list : hashedList].push(...index.selectNamed(change[hashedList], hashed.addresses))
  }
}

/** The fields of a delta that list accounts, each with its counterpart for hashed addresses. */
const LISTS = [
  ['clearedStorage', 'hashedClearedStorage'],
  ['invalidatedStorage', 'hashedInvalidatedStorage'],
] as const
