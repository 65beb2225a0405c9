/**
 * The state that a store view offers. It reads accounts and slots through the thread's native reader and its cache
 * (native-reader.ts), and takes from the flat state whatever that declines. The EVM uses the reader directly, and
 * calls these methods only for such keys.
 *
 * In a trial (base/io/storage/page-cache.ts), it guesses the accounts and slots that are on cold pages. Neither a guess nor a
 * missing key is cached.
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

/** 2^96 is enough for a balance or an allowance, so that a transfer goes on to its next read. */
export const GUESSED_SLOT = new Uint8Array(SLOT_BYTES).fill(1, 19, 20)
export const GUESSED_ACCOUNT = Uint8Array.of(...new Uint8Array(8), ...GUESSED_SLOT, ...EMPTY_CODE)

interface Source {
  readonly number: number
  readonly pageCache: PageCache
  /** Returns undefined if the native reader cannot read the store view, or if that has been released. */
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

  select(): number {
    const view = this.#source.readerView()
    return view === undefined ? NOT_SELECTED : nativeReader.select(view, this.#source.number)
  }

  account(address: Address, out: Uint8Array): Lookup {
    try {
      const found = this.#readAccount(address)
      if (found !== Lookup.found) return found
      out.set(accountValue)

      // Lets the next trial pass over all contracts with cold code, instead of ending at each in turn.
      const codeHash = this.#source.pageCache.trials?.hasMissedCode
        ? accountValue.slice(CODE_HASH_AT)
        : undefined
      if (codeHash !== undefined && !equalBytes(codeHash, EMPTY_CODE)) this.#flat.code(codeHash)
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

  /** Code is never guessed, because the EVM caches it by hash. */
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

  /** Reads into `accountValue`. */
  #readAccount(address: Address): Lookup {
    const id = this.select()
    if (nativeReader.read(id, address)) return nativeReader.value[ACCOUNT_BYTES] as Lookup

    const found = this.#flat.account(address, accountValue)
    nativeReader.value[ACCOUNT_BYTES] = found
    if (found !== Lookup.missing) nativeReader.remember(id, 'account')
    return found
  }

  /** Reads into `slotValue`. */
  #readSlot(address: Address, slot: Hash32): Lookup {
    const id = this.select()
    if (nativeReader.read(id, address, slot)) return isZero(slotValue) ? Lookup.absent : Lookup.found

    const found = this.#flat.slot(address, slot, slotValue)
    if (found !== Lookup.missing) nativeReader.remember(id, 'slot')
    return found
  }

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
