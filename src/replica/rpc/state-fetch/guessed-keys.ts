/**
 * Discovers the keys that a call lacks, so that one round of requests fetches them all. As with cold pages
 * (base/io/storage/page-cache.ts), the call goes on with a guess: a missing account or slot holds a balance, and a contract
 * whose code is missing has none. It runs again once the keys are stored, until it has guessed nothing.
 *
 * Invariant: the outcome of a run that has guessed is discarded, whether it is a result or an error.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { type PageCache, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { GUESSED_ACCOUNT, GUESSED_SLOT } from '#store/store-state.ts'
import type { Store } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { baseBlockOf, blockToFetch, fetchTarget } from './fetch-target.ts'
import { type MissingKey, type MissingKeys, PEER_KEYS_MAX, type PeerKeys } from './missing-keys.ts'
import type { StateNeed, Subject } from './state-need.ts'

const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
/** Offset of the code hash in the 72-byte account record. */
const CODE_HASH_AT = 40
/**
 * A missing key has not changed since the base state, so earlier blocks have its value too. These depths let a peer
 * respond at once although it is behind, or on the other side of a reorg.
 */
const DEPTHS = [0, 4, 64]

/** The guesses of one run on a compute worker. */
export class GuessedKeys {
  readonly #head: HeadContext
  readonly #nowMs: () => number
  readonly #startMs: number
  /** By the names that a complete replica takes. Code has no address if its account was not read. */
  readonly #keys = new Map<Hex, MissingKey | undefined>()
  #target: (Omit<PeerKeys, 'keys'> & { readonly number: number }) | undefined
  #atNode: Omit<MissingKeys, 'keys'> | undefined
  #pageCache: PageCache | undefined
  #taken: MissingKeys | undefined

  constructor(head: HeadContext, nowMs: () => number) {
    this.#head = head
    this.#nowMs = nowMs
    this.#startMs = nowMs()
  }

  /** Returns a store whose states guess. They throw WOULD_BLOCK once there are enough keys for a request. */
  over(store: Pick<Store, 'view'>): Pick<Store, 'view'> {
    return {
      view: () => {
        const storeView = store.view()
        return { ...storeView, stateAt: (number) => this.#stateAt(storeView, number) }
      },
    }
  }

  /** Returns what has been guessed, if anything, and forgets it. The caller must discard whatever rests on it. */
  take(of: Subject = 'request'): StateNeed | undefined {
    const target = this.#target
    const keys = [...this.#keys.keys()]
    this.#taken = this.#atNode && {
      ...this.#atNode,
      keys: [...this.#keys.values()].flatMap((key) => key ?? []),
    }

    this.#keys.clear()
    this.#target = this.#atNode = undefined
    if (this.#pageCache !== undefined) this.#pageCache.hasGuessedKeys = false
    return target && { of, kind: 'peer', wanted: { ...target, keys }, ranMs: this.#nowMs() - this.#startMs }
  }

  /** Returns the keys of the last `take`, in the order of their reads, as a node would be asked for them. */
  get taken(): MissingKeys | undefined {
    return this.#taken
  }

  #stateAt(storeView: StoreView, number: number): StateView {
    const state = storeView.stateAt(number)
    const guess = (key: MissingKey, name: Hex): boolean =>
      this.#add(storeView, { name, key }, blockToFetch({ storeView, head: this.#head }, number, key))
    // Code is requested by its hash, so any block will do.
    const guessCode = (hash: Uint8Array, address?: Hex): boolean =>
      this.#add(
        storeView,
        { name: toHex(hash), key: address && { kind: 'code', address } },
        this.#head.head.number,
      )
    return {
      account(who, out) {
        const lookup = state.account(who, out)
        if (lookup === Lookup.missing) {
          const address = toHex(who)
          if (!guess({ kind: 'account', address }, address)) return lookup
          out.set(GUESSED_ACCOUNT)
          return Lookup.found
        }
        const hash = out.slice(CODE_HASH_AT, CODE_HASH_AT + EMPTY_CODE.length)
        const lacksCode = lookup === Lookup.found && !equalBytes(hash, EMPTY_CODE) && !state.code(hash)
        // The EVM caches code by its hash, so the code itself is never guessed.
        if (lacksCode && guessCode(hash, toHex(who))) out.set(EMPTY_CODE, CODE_HASH_AT)
        return lookup
      },
      slot(who, key, out) {
        const lookup = state.slot(who, key, out)
        if (lookup !== Lookup.missing) return lookup
        const address = toHex(who)
        const slot = toHex(key)
        if (!guess({ kind: 'slot', address, slot }, `${address}${slot.slice(2)}`)) return lookup
        out.set(GUESSED_SLOT)
        return Lookup.found
      },
      code(hash) {
        const code = state.code(hash)
        if (code === undefined) guessCode(hash)
        return code
      },
      blockHash: (at, out) => state.blockHash(at, out),
      select: () => state.select?.() ?? 0,
    }
  }

  /** Records a key whose value is that after block `number`. Returns false if nothing can be fetched there. */
  #add(
    storeView: StoreView,
    { name, key }: { readonly name: Hex; readonly key: MissingKey | undefined },
    number: number,
  ): boolean {
    const { pageCache } = storeView
    if (pageCache.trials?.misses) return true // it may follow from the guess for a cold page, and this trial is repeated
    // A view that was renewed during the run may have another base state.
    const isRebased = this.#target !== undefined && this.#target.first !== baseBlockOf(storeView).hash
    if (this.#keys.size === PEER_KEYS_MAX || isRebased) throw WOULD_BLOCK
    if (this.#target === undefined || number < this.#target.number) {
      const atNode = fetchTarget({ storeView, head: this.#head }, number)
      if (atNode === undefined) return false

      const { first } = atNode
      this.#atNode = atNode
      this.#target = { first, number, feed: storeView.identity().feed, blocks: blocksUpTo(number, storeView) }
    }
    this.#keys.set(name, key ?? this.#keys.get(name))
    this.#pageCache = pageCache
    pageCache.hasGuessedKeys = true
    return true
  }
}

function blocksUpTo(newest: number, storeView: StoreView): PeerKeys['blocks'] {
  const base = baseBlockOf(storeView)
  return [...new Set(DEPTHS.map((depth) => Math.max(base.number, newest - depth)))].flatMap((number) => {
    const hash = storeView.hashAt(number)
    return hash === undefined || storeView.isInGap(number) ? [] : { number, hash }
  })
}
