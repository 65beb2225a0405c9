/**
 * The state that a store view offers. It takes accounts and slots from the thread's state cache
 * (state-cache.ts), and otherwise reads them from the store and caches them. The native EVM reads that cache
 * itself, and calls these methods only for the keys that it does not find there.
 *
 * In a trial, which does not wait for the disk, it guesses the accounts and slots whose pages are *cold*: not
 * in memory. Neither a guess nor a key that the store lacks is cached.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type PageCache, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import type { FlatStateView } from './flat-state.ts'
import { type CachedView, stateCache } from './state-cache.ts'

const SLOT_BYTES = 32
const CODE_HASH_AT = 40
const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
const accountValue = stateCache.value.subarray(0, ACCOUNT_BYTES)
const slotValue = stateCache.value.subarray(0, SLOT_BYTES)

/**
 * The guess for a slot on a cold page: 2^96. That is enough for a token balance or an allowance, so that a
 * transfer goes on to its next read.
 */
export const GUESSED_SLOT = new Uint8Array(SLOT_BYTES).fill(1, 19, 20)
/** The guess for an account on a cold page: nonce 0, a balance of 2^96, and no code. */
export const GUESSED_ACCOUNT = Uint8Array.of(...new Uint8Array(8), ...GUESSED_SLOT, ...EMPTY_CODE)

/** The block that a state belongs to, and the parts of its store view that it reads through. */
interface Source {
  readonly number: number
  readonly pageCache: PageCache
  /** Describes the view to the state cache. Returns undefined if its values must not be cached, or once it is released. */
  readonly cachedView: () => CachedView | undefined
}

/** The state after one block. */
export class StoreState implements StateView {
  readonly hasStorage?: NonNullable<StateView['hasStorage']>
  readonly slotKeys?: NonNullable<StateView['slotKeys']>

  readonly #flat: FlatStateView
  readonly #source: Source

  constructor(flat: FlatStateView, source: Source) {
    this.#flat = flat
    this.#source = source
    if (flat.hasStorage) this.hasStorage = flat.hasStorage.bind(flat)
    if (flat.slotKeys) this.slotKeys = flat.slotKeys.bind(flat)
  }

  cachedAt(): number | undefined {
    const view = this.#source.cachedView()
    return view !== undefined && stateCache.follow(view) ? this.#source.number : undefined
  }

  account(address: Address, out: Uint8Array): Lookup {
    try {
      const found = this.#readAccount(address)
      if (found !== Lookup.found) return found
      out.set(accountValue)

      // Code cannot be guessed, so a trial ends at the first contract whose code is cold. Once that has
      // happened, start loading each contract's code along with its account, or every such contract would
      // cost another trial.
      if (this.#source.pageCache.trials?.hasMissedCode) {
        const codeHash = accountValue.slice(CODE_HASH_AT)
        if (!equalBytes(codeHash, EMPTY_CODE)) this.#flat.code(codeHash)
      }
      return found
    } catch (error) {
      return this.#guess(error, GUESSED_ACCOUNT, out)
    }
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    try {
      const found = this.#readSlot(address, slot)
      out.set(slotValue)
      return found
    } catch (error) {
      return this.#guess(error, GUESSED_SLOT, out)
    }
  }

  /**
   * Reads contract code. Code on a cold page is never guessed, because the EVM would cache the guess under
   * its hash.
   */
  code(codeHash: Hash32): Uint8Array | undefined {
    try {
      return this.#flat.code(codeHash)
    } catch (error) {
      const { trials } = this.#source.pageCache
      if (trials !== undefined) trials.hasMissedCode = true
      throw error
    }
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#flat.blockHash(number, out)
  }

  /** Reads an account into `accountValue`. In the cache, the byte after the account says whether it exists. */
  #readAccount(address: Address): Lookup {
    const number = this.cachedAt()
    if (number !== undefined && stateCache.get(number, address))
      return stateCache.value[ACCOUNT_BYTES] as Lookup

    const found = this.#flat.account(address, accountValue)
    stateCache.value[ACCOUNT_BYTES] = found
    if (number !== undefined && found !== Lookup.missing)
      stateCache.put(number, this.#flat.lastKey('account'), this.#flat.lastRange())
    return found
  }

  /** Reads a slot into `slotValue`. */
  #readSlot(address: Address, slot: Hash32): Lookup {
    const number = this.cachedAt()
    if (number !== undefined && stateCache.get(number, address, slot))
      return isZero(slotValue) ? Lookup.absent : Lookup.found

    const found = this.#flat.slot(address, slot, slotValue)
    if (number !== undefined && found !== Lookup.missing)
      stateCache.put(number, this.#flat.lastKey('slot'), this.#flat.lastRange())
    return found
  }

  /**
   * Writes a guess to `out` if `error` reports a cold page, and rethrows any other error. `limitGuessing`
   * throws instead, which ends the trial, if it has guessed too often or for too long.
   */
  #guess(error: unknown, guess: Uint8Array, out: Uint8Array): Lookup {
    if (error !== WOULD_BLOCK) throw error
    this.#source.pageCache.limitGuessing()
    out.set(guess)
    return Lookup.found
  }
}

function isZero(bytes: Uint8Array): boolean {
  for (let i = bytes.length - 1; i >= 0; i--) if (bytes[i] !== 0) return false
  return true
}
