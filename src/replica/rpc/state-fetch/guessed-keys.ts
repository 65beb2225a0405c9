/**
 * Discovers the keys that a call lacks, so that one round of requests fetches them all. Instead of stopping
 * at a missing key, the call continues with a guessed value, as it does for a page that is on disk
 * (base/io/storage/page-cache.ts). A missing account or slot is guessed to hold a balance, and a contract
 * whose code is missing to have none. The call runs again once the keys are stored, until it has guessed
 * nothing.
 *
 * Invariant: the outcome of a run that has guessed is discarded, whether it is a result or an error.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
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
 * The distances below the block of a fetch at which a complete replica may read the keys. A missing key has
 * not changed since the base state, so it has the same value at these earlier blocks. A complete replica that
 * is behind, or on the other side of a reorg, can therefore respond at once.
 */
const DEPTHS = [0, 4, 64]

/** The guesses of one run on a compute worker. */
export class GuessedKeys {
  readonly #head: HeadContext
  readonly #nowMs: () => number
  readonly #startMs: number

  /**
   * The guessed keys, in the order of their reads. The map's key is the encoding in a request to a complete
   * replica. Its value describes the same state key for a request to a node, and is undefined for code whose
   * address is unknown.
   */
  readonly #keys = new Map<Hex, MissingKey | undefined>()
  /** The blocks at which to fetch the keys from a complete replica, and the block at which to fetch them from a node. */
  #target: (Omit<PeerKeys, 'keys'> & { readonly number: number }) | undefined
  #atNode: Omit<MissingKeys, 'keys'> | undefined
  /**
   * The page cache whose flag `hasGuessedKeys` has been set, which tells other code to discard the run's
   * outcome.
   */
  #pageCache: PageCache | undefined
  /** The keys of the last `take`, as a node would be asked for them. */
  #taken: MissingKeys | undefined

  constructor(head: HeadContext, nowMs: () => number) {
    this.#head = head
    this.#nowMs = nowMs
    this.#startMs = nowMs()
  }

  /**
   * Wraps a store so that its state views guess missing values. They end the run with WOULD_BLOCK once there
   * are as many guessed keys as fit in one request.
   */
  over(store: Pick<Store, 'view'>): Pick<Store, 'view'> {
    return {
      view: () => {
        const storeView = store.view()
        return { ...storeView, stateAt: (number) => this.#stateAt(storeView, number) }
      },
    }
  }

  /**
   * Returns the request for the guessed keys, or undefined if there are none, and forgets them. The caller
   * must discard everything that was computed from the guesses.
   *
   * @param of what the keys are for, such as the number of a traced block. The limit on rounds applies to
   * each separately.
   */
  take(of: Subject = 'request'): StateNeed | undefined {
    const target = this.#target
    const keys = [...this.#keys.keys()]
    this.#taken = this.#atNode && {
      ...this.#atNode,
      keys: [...this.#keys.values()].filter((key) => key !== undefined),
    }

    this.#keys.clear()
    this.#target = undefined
    this.#atNode = undefined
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
    // Code is requested by its hash, so it can be fetched at the head whichever block the call reads.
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

        // If the account's code is missing, present the account as having none. Never guess the code itself, because the
        // EVM caches code by its hash.
        const hash = out.slice(CODE_HASH_AT, CODE_HASH_AT + EMPTY_CODE.length)
        const lacksCode = lookup === Lookup.found && !equalBytes(hash, EMPTY_CODE) && !state.code(hash)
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
      cachedAt: () => state.cachedAt?.(),
    }
  }

  /**
   * Records a missing key that is to be fetched at block `number`. Returns false if nothing can be fetched
   * there.
   */
  #add(
    storeView: StoreView,
    { name, key }: { readonly name: Hex; readonly key: MissingKey | undefined },
    number: number,
  ): boolean {
    const { pageCache } = storeView

    // Skip the key if this run is a trial that has needed a page from disk, because the key may result from a
    // value that was guessed for that page. The run is repeated anyway.
    if (pageCache.trials?.misses) return true

    // End the run if the request is full, or if a rebase has replaced the base state during the run. `first`
    // is the hash of the block to which the base state belonged when the target was chosen.
    const isRebased = this.#target !== undefined && this.#target.first !== baseBlockOf(storeView).hash
    if (this.#keys.size === PEER_KEYS_MAX || isRebased) throw WOULD_BLOCK

    // Fetch all keys at the oldest block that any of them needs.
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

/** Returns the readable blocks at `DEPTHS` below `newest`, newest first. None is older than the base block. */
function blocksUpTo(newest: number, storeView: StoreView): PeerKeys['blocks'] {
  const base = baseBlockOf(storeView)
  const numbers = new Set(DEPTHS.map((depth) => Math.max(base.number, newest - depth)))

  const blocks: BlockRef[] = []
  for (const number of numbers) {
    const hash = storeView.hashAt(number)
    if (hash !== undefined && !storeView.isInGap(number)) blocks.push({ number, hash })
  }
  return blocks
}
