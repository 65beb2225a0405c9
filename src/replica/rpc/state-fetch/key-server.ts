/**
 * Serves state keys to the replicas that lack them (state-peers.ts). It runs on an RPC thread, because every
 * replica has one. Its reads must not block that thread, so they run as trials: a read that needs a page from
 * disk is repeated once the page has been loaded (base/io/storage/page-cache.ts).
 *
 * Invariant: all values of a response are those after the one block that the request names, in a state that
 * is verified (store/base-state/verified.ts).
 */
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { Trials, TRIALS_MAX } from '#base/io/storage/page-cache.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'
import { hasWrongBase, type SharedStatus } from '#store/progress/shared-status.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { hasMismatch, notReady } from '#replica/state-sync/store-reads.ts'
import { PEER_KEY_BYTES, PEER_KEYS_MAX } from './missing-keys.ts'

/** A response ends with the key whose code takes it past this size. */
export const CODE_BYTES_MAX = 2 * 1024 * 1024
/** Offset of the code hash in the 72-byte account record. */
const CODE_HASH_AT = 40
/** The value that is sent for an absent key, and for a code hash, whose code is sent separately. */
const NOTHING = new Uint8Array(0)
/** The state id of a replica that has neither verified its state nor found it wrong. */
export const UNCHECKED = 'unchecked'
/** The state id of a replica that has found its state wrong, or has read that masters differ about a block. */
const SUSPECT = 'suspect'

/**
 * Creates the handler of `values` requests, in which another replica asks for a list of accounts, slots and
 * code at one block. The response may cover only the first few keys, and has none if this replica lacks the
 * block. Also creates the handler of `stateId` requests, with which that replica finds out whether it may keep
 * the values (key-suppliers.ts).
 *
 * The first handler throws Fault state-sync/not-ready unless this replica is complete and its state is
 * verified, and Fault state-sync/malformed for an invalid request.
 */
export function createKeyServer(
  store: Pick<Store, 'view'>,
  sharedStatus: SharedStatus,
): Required<Pick<StateHandlers, 'values' | 'stateId'>> {
  // Compute the id only once for each commit, because that decodes the fork choice state.
  let known: { readonly sequence: number; readonly stateId: string } | undefined
  const stateIdOf = (storeView: StoreView): string => {
    const { sequence } = storeView
    if (known?.sequence !== sequence || known.stateId === UNCHECKED)
      known = { sequence, stateId: identifyState(storeView) }
    return known.stateId
  }

  const values: StateHandlers['values'] = async ({ feed, block, keys }) => {
    if (keys.length > PEER_KEYS_MAX || keys.some(({ length }) => !KEY_LENGTHS.includes(length)))
      throw new Fault('state-sync/malformed', 'request has too many keys, or one of the wrong length')
    if (!sharedStatus.isReady()) throw notReady('replica is catching up')

    const reads = new KeyReads(keys)
    const trials = new Trials()
    for (;;) {
      const { head, stateId, pageCache, isCold } = withView(store, (storeView) => {
        const { heads, pageCache, historyFrom, catchingUpTo } = storeView
        const stateId = stateIdOf(storeView)
        requireComplete(storeView, stateId, sharedStatus)
        if (storeView.identity().feed !== feed) throw notReady('replica follows another feed')

        // A block can be read if the store is not in the middle of a commit of several transactions
        // (`catchingUpTo`), and the block is within the state history, canonical and not in a gap.
        const hasBlock =
          catchingUpTo === undefined &&
          block.number >= historyFrom &&
          storeView.hashAt(block.number) === block.hash &&
          !storeView.isInGap(block.number)
        const isCold = hasBlock && reads.advance(storeView, block.number, trials)
        return { head: heads.head.number, stateId, pageCache, isCold }
      })

      // Respond once no read has needed the disk, or the trials are used up. Otherwise wait for the pages,
      // and repeat.
      if (!isCold || trials.discarded === TRIALS_MAX) return { head, stateId, ...reads.result() }
      trials.next()
      await pageCache.loaded(trials)
    }
  }

  return { values, stateId: () => ({ stateId: withView(store, stateIdOf) }) }
}

const KEY_LENGTHS: readonly number[] = Object.values(PEER_KEY_BYTES)

/**
 * Returns the state id. That of a verified state names the store's start block, which changes if the store is
 * replaced, and the head at the last mismatch or repair.
 */
function identifyState(storeView: StoreView): string {
  if (!isTrusted(storeView.repairMarker()) || hasMismatch(storeView)) return SUSPECT
  return storeView.isVerified() ? `${storeView.first().hash} ${storeView.repairedAt}` : UNCHECKED
}

/** @throws Fault state-sync/not-ready unless the store has the full state, and that state is verified */
function requireComplete(storeView: StoreView, stateId: string, sharedStatus: SharedStatus): void {
  if (stateId === SUSPECT || hasWrongBase(sharedStatus))
    throw notReady('its state does not match the state root, or masters differ about a block')

  const lacksChunks = storeView.baseMarker() !== undefined && sharedStatus.baseProgress()?.permille !== 1_000
  if (storeView.holds === 'index' || lacksChunks) throw notReady('replica does not have the full state')
  if (stateId === UNCHECKED)
    throw notReady('replica does not have the full state, or has not verified it yet')
}

/** The reads of one request. A value that has been read is kept while others wait for the disk. */
class KeyReads {
  readonly #keys: readonly Uint8Array[]
  readonly #values: (Uint8Array | undefined)[] = []
  readonly #codes = new Map<Hex, Uint8Array>()
  #codeBytes = 0

  constructor(keys: readonly Uint8Array[]) {
    this.#keys = keys
  }

  /** Reads the remaining keys after block `number`. Returns true if some are on pages that are still being loaded. */
  advance(storeView: StoreView, number: number, trials: Trials): boolean {
    const state = storeView.stateAt(number)
    const missesBefore = trials.totalMisses

    storeView.pageCache.run(trials, () => {
      for (const [i, key] of this.#keys.entries()) {
        if (this.#codeBytes > CODE_BYTES_MAX && i > 0) break

        // Run each key as a trial of its own, so that one miss does not discard the values of the other keys.
        trials.misses = 0
        try {
          const value = this.#values[i] ?? this.#read(state, key)
          if (trials.misses === 0) this.#values[i] = value
        } catch (error) {
          if (trials.misses === 0) throw error
        }
      }
    })

    return trials.totalMisses > missesBefore
  }

  /** Returns the values up to the first that could not be read. */
  result(): { readonly values: Uint8Array[]; readonly codes: Uint8Array[] } {
    const count = [...this.#values, undefined].indexOf(undefined)
    return { values: this.#values.slice(0, count) as Uint8Array[], codes: [...this.#codes.values()] }
  }

  /** Reads one key, and adds the code that belongs to it to the response. Returns undefined if the store lacks either. */
  #read(state: StateView, key: Uint8Array): Uint8Array | undefined {
    if (key.length === PEER_KEY_BYTES.code) return this.#addCode(state, key) ? NOTHING : undefined

    const address = key.subarray(0, PEER_KEY_BYTES.account)
    const slot = key.subarray(PEER_KEY_BYTES.account)
    const value = new Uint8Array(slot.length > 0 ? 32 : ACCOUNT_BYTES)
    const lookup = slot.length > 0 ? state.slot(address, slot, value) : state.account(address, value)

    if (lookup !== Lookup.found) return lookup === Lookup.absent ? NOTHING : undefined
    return slot.length > 0 || this.#addCode(state, value.subarray(CODE_HASH_AT)) ? value : undefined
  }

  /** Adds code to the response, unless it is empty or already there. Returns false if the store lacks it. */
  #addCode(state: StateView, hash: Uint8Array): boolean {
    const name = toHex(hash)
    if (name === EMPTY_CODE_HASH || this.#codes.has(name)) return true

    const code = state.code(hash)
    if (code === undefined) return false

    this.#codes.set(name, Uint8Array.from(code))
    this.#codeBytes += code.length
    return true
  }
}
