/**
 * The state that a store view offers. It reads accounts and slots through the thread's *native reader*, which
 * is Rust code with a cache (native-reader.ts). For keys that the reader cannot read, it falls back to the
 * *flat state*, which reads the store from JavaScript. The EVM uses the reader directly, and calls these
 * methods only for such keys.
 *
 * In a trial, which does not wait for the disk, it guesses the accounts and slots whose pages are *cold*: not
 * in memory. Neither a guess nor a key that the store lacks is cached.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type PageCache, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { NOT_SELECTED, nativeReader, type ReaderView } from './native-reader.ts'

const SLOT_BYTES = 32
const CODE_HASH_AT = 40
const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
const accountValue = nativeReader.value.subarray(0, ACCOUNT_BYTES)
const slotValue = nativeReader.value.subarray(0, SLOT_BYTES)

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
  /**
   * Returns the view's description for the native reader. It is undefined if the reader cannot read the view,
   * or if the view has been released.
   */
  readonly readerView: () => ReaderView | undefined
}

/** The state after one block. */
export class StoreState implements StateView {
  readonly hasStorage?: NonNullable<StateView['hasStorage']>
  readonly slotKeys?: NonNullable<StateView['slotKeys']>

  readonly #flat: StateView
  readonly #source: Source

  constructor(flat: StateView, source: Source) {
    this.#flat = flat
    this.#source = source
    if (flat.hasStorage) this.hasStorage = flat.hasStorage.bind(flat)
    if (flat.slotKeys) this.slotKeys = flat.slotKeys.bind(flat)
  }

  /**
   * Makes this the state that the native reader reads. Returns its id, or `NOT_SELECTED` if the reader cannot
   * read it.
   */
  select(): number {
    const view = this.#source.readerView()
    return view === undefined ? NOT_SELECTED : nativeReader.select(view, this.#source.number)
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

  /**
   * Reads an account into `accountValue`. If the native reader cannot read it, takes it from the flat state,
   * and adds it to the reader's cache unless the store lacks it (`missing`). In the reader's buffer, the byte
   * after the account says whether it exists.
   */
  #readAccount(address: Address): Lookup {
    const id = this.select()
    if (nativeReader.read(id, address)) return nativeReader.value[ACCOUNT_BYTES] as Lookup

    const found = this.#flat.account(address, accountValue)
    nativeReader.value[ACCOUNT_BYTES] = found
    if (found !== Lookup.missing) nativeReader.remember(id, 'account')
    return found
  }

  /**
   * Reads a slot into `slotValue`, from the native reader or else from the flat state, like `#readAccount`.
   */
  #readSlot(address: Address, slot: Hash32): Lookup {
    const id = this.select()
    if (nativeReader.read(id, address, slot)) return isZero(slotValue) ? Lookup.absent : Lookup.found

    const found = this.#flat.slot(address, slot, slotValue)
    if (found !== Lookup.missing) nativeReader.remember(id, 'slot')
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
