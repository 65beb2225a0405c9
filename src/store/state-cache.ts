/**
 * Caches the accounts and slots that one thread has read from a store. Calls at one block mostly read the same
 * few contracts, and a gas estimate repeats all of its reads.
 *
 * Entries are never invalidated. Instead, their keys include the block number and a *revision*, which stands
 * for one commit of the store together with one marker of the synced state. Anything that changes a value
 * changes one of the two, so the states of different store views can be read in any order. A missing key is not
 * cached, because fetching it changes neither.
 *
 * In a trial (base/io/storage/page-cache.ts), a view guesses the accounts and slots that are on cold pages, without caching them.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type PageCache, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { encodeSyncMarker, type StateSyncMarker } from './base-state/sync-marker.ts'
import { FixedCache } from './fixed-cache.ts'
import type { Status } from './meta.ts'

/** With 108 and 100 bytes per entry, a full cache takes 8 MB. */
const ACCOUNTS_MAX = 16_384
const SLOTS_MAX = 65_536

/** Layout of a key: revision 8 ‖ block number 4 ‖ address 20 ‖ [slot 32]. */
const NUMBER_AT = 8
const ADDRESS_AT = 12
const SLOT_AT = 32
const SLOT_BYTES = 32
const CODE_HASH_AT = 40
const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)

/** 2^96 is enough for a balance or an allowance, so that a transfer goes on to its next read. */
export const GUESSED_SLOT = new Uint8Array(SLOT_BYTES).fill(1, 19, 20)
export const GUESSED_ACCOUNT = Uint8Array.of(...new Uint8Array(8), ...GUESSED_SLOT, ...EMPTY_CODE)

export class StateCache {
  readonly pageCache: PageCache
  readonly #accounts = new ReadCache(SLOT_AT, ACCOUNT_BYTES, ACCOUNTS_MAX)
  readonly #slots = new ReadCache(SLOT_AT + 32, SLOT_BYTES, SLOTS_MAX)
  #last: { readonly status: Readonly<Status>; readonly marker: Uint8Array } | undefined
  #revision = 0

  constructor(pageCache: PageCache) {
    this.pageCache = pageCache
  }

  /**
   * Returns the revision of a view.
   *
   * @param status is compared by identity (see `createStatusReader`)
   */
  revisionOf(status: Readonly<Status>, syncMarker: StateSyncMarker | undefined): number {
    const marker = syncMarker === undefined ? new Uint8Array(0) : encodeSyncMarker(syncMarker)
    if (this.#last?.status !== status || !equalBytes(this.#last.marker, marker)) {
      this.#last = { status, marker }
      this.#revision++
    }
    return this.#revision
  }

  /**
   * Returns a cached view of `state`, the state after block `number`.
   *
   * @param revision returns the result of `revisionOf` for the store view that this state belongs to
   */
  view(state: StateView, number: number, revision: () => number): StateView {
    const { pageCache } = this
    return new CachedState(state, {
      number,
      revision,
      pageCache,
      accounts: this.#accounts,
      slots: this.#slots,
    })
  }
}

interface Source {
  readonly number: number
  readonly revision: () => number
  readonly pageCache: PageCache
  readonly accounts: ReadCache
  readonly slots: ReadCache
}

class CachedState implements StateView {
  readonly hasStorage?: NonNullable<StateView['hasStorage']>
  readonly slotKeys?: NonNullable<StateView['slotKeys']>
  readonly #state: StateView
  readonly #source: Source

  constructor(state: StateView, source: Source) {
    this.#state = state
    this.#source = source
    if (state.hasStorage) this.hasStorage = state.hasStorage.bind(state)
    if (state.slotKeys) this.slotKeys = state.slotKeys.bind(state)
  }

  account(address: Address, out: Uint8Array): Lookup {
    const { accounts, revision, number, pageCache } = this.#source
    accounts.select(revision(), number, address)
    try {
      const found = accounts.load() ?? accounts.store(this.#state.account(address, accounts.value))
      if (found !== Lookup.found) return found
      out.set(accounts.value)
      // Lets the next trial pass over all contracts with cold code, instead of ending at each in turn.
      const codeHash = pageCache.trials?.hasMissedCode ? accounts.value.slice(CODE_HASH_AT) : undefined
      if (codeHash !== undefined && !equalBytes(codeHash, EMPTY_CODE)) this.#state.code(codeHash)
      return found
    } catch (error) {
      return this.#guess(error, GUESSED_ACCOUNT, out)
    }
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const { slots, revision, number } = this.#source
    slots.select(revision(), number, address).set(slot, SLOT_AT)
    try {
      const found = slots.load() ?? slots.store(this.#state.slot(address, slot, slots.value))
      if (found === Lookup.missing) out.fill(0, 0, SLOT_BYTES)
      else out.set(slots.value)
      return found
    } catch (error) {
      return this.#guess(error, GUESSED_SLOT, out)
    }
  }

  /** Code is never guessed, because the EVM caches it by hash. */
  code(codeHash: Hash32): Uint8Array | undefined {
    try {
      return this.#state.code(codeHash)
    } catch (error) {
      const { trials } = this.#source.pageCache
      if (trials !== undefined) trials.hasMissedCode = true
      throw error
    }
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#state.blockHash(number, out)
  }

  #guess(error: unknown, guess: Uint8Array, out: Uint8Array): Lookup {
    if (error !== WOULD_BLOCK) throw error
    this.#source.pageCache.limitGuessing()
    out.set(guess)
    return Lookup.found
  }
}

/** Caches reads of one kind. Layout of a value: the bytes read ‖ `Lookup` 1 ‖ padding 3. */
class ReadCache {
  readonly value: Uint8Array
  readonly #cache: FixedCache
  readonly #key: DataView

  constructor(keyBytes: number, valueBytes: number, entriesMax: number) {
    this.#cache = new FixedCache({ keyBytes, valueBytes: valueBytes + 4, entriesMax })
    this.#key = new DataView(this.#cache.key.buffer)
    this.value = this.#cache.value.subarray(0, valueBytes)
  }

  /** Writes the part of the key that accounts and slots share, and returns the key. */
  select(revision: number, number: number, address: Address): Uint8Array {
    this.#key.setFloat64(0, revision, true)
    this.#key.setUint32(NUMBER_AT, number, true)
    this.#cache.key.set(address, ADDRESS_AT)
    return this.#cache.key
  }

  load(): Lookup | undefined {
    return this.#cache.load() ? (this.#cache.value[this.value.length] as Lookup) : undefined
  }

  store(found: Lookup): Lookup {
    if (found === Lookup.missing) return found
    this.#cache.value[this.value.length] = found
    this.#cache.store()
    return found
  }
}
