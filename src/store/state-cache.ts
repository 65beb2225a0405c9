/**
 * Fills and expires this thread's *state cache*: recently read accounts and slots, by their unhashed keys.
 * Its memory is in the native addon (crates/evm/src/state_cache.rs), where the EVM reads it without calling
 * JavaScript. Without the addon nothing is cached.
 *
 * An entry has a value and the range of blocks after which the key has it. The range is *open* if the value
 * holds up to the newest head that the cache has seen. Before a later head is read, the keys in its new diff
 * layers *expire*: their ranges end at the previous head. A new block thus costs only the keys that it
 * changes, and a call at an earlier block, or one that outlives its head, still reads that block's values.
 *
 * The cache follows one *chain*: a sequence of commits of one store between which blocks are only added and
 * merged. Anything else that can change a value, such as a reorg or a repair, empties the cache and starts a
 * new chain. A view of an earlier chain bypasses the cache.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { nativeCode, type StateAddon } from '#ethereum/revm/module.ts'
import { hashOfKey } from './diff-layers/diff-layer.ts'
import { type DiffLayers, isChangedAfter } from './diff-layers/diff-layers.ts'
import { Tag } from './rows/rows.ts'

/** The default number of cached slots. The cache also holds an eighth as many accounts, and takes 15 MB when full. */
export const CACHED_SLOTS_MAX = 131_072
/** The last block of an open range. */
const OPEN = 0xffff_ffff

/**
 * Offsets in the buffer of a read: `address 20 ‖ slot 32 ‖ value`. An account's value is followed by a byte
 * that is 1 if the account exists.
 */
const SLOT_AT = 20
const VALUE_AT = 52

/** The settings that all views of one store share. The object also identifies that store. */
export interface CacheSettings {
  readonly cachedSlotsMax: number
}

/** What the cache needs of one store view, which is a read transaction on one commit. */
export interface CachedView {
  readonly store: CacheSettings
  /** The view's serial number among the store's views, which increases as they are opened. */
  readonly order: number
  /** A text that differs between two commits if anything but a new block may have changed a value. */
  readonly revision: string
  readonly head: BlockRef
  readonly layers: DiffLayers
  /**
   * The newest block that has cleared an account's storage in the base state. Its diff layer does not list
   * the base state's slots of that account, although they become zero (cleared-storage.ts).
   */
  readonly lastClearedAt: number
  hashAt(number: number): BlockHash | undefined
}

/** The chain of commits that the cache follows. Its views may have been released, so their stores are not read. */
interface Chain {
  readonly addon: StateAddon
  readonly first: Pick<CachedView, 'order' | 'head'>
  /** The newest view that the cache has seen. Open ranges are valid up to its head. */
  readonly newest: Omit<CachedView, 'hashAt'>
}

class StateCache {
  readonly #buffer = new Uint8Array(VALUE_AT + ACCOUNT_BYTES + 1)
  /** The value that `get` has found, and the one that `put` caches. */
  readonly value = this.#buffer.subarray(VALUE_AT)

  #chain: Chain | undefined

  /**
   * Brings the cache up to date with a view. Returns true if the view's blocks may be read from the cache,
   * until this is called for another view.
   */
  follow(view: CachedView): boolean {
    const chain = this.#chain?.newest.store === view.store ? this.#chain : undefined
    if (chain?.newest.order === view.order) return true
    if (chain !== undefined && view.order < chain.newest.order) return isOfChain(view, chain)

    const addon = nativeCode()?.state
    if (addon === undefined) return false

    const continues = chain !== undefined && isContinuedBy(chain, view)
    const keys = continues ? changesSince(chain.newest.head.number, view) : undefined
    if (keys === undefined) addon.stateReset(view.store.cachedSlotsMax)
    else if (keys.length > 0) addon.stateExpire(keys, (chain as Chain).newest.head.number)

    const { hashAt: _, ...newest } = view
    this.#chain = { addon, first: continues ? chain.first : { order: view.order, head: view.head }, newest }
    return true
  }

  /** Reads an account, or one of its slots, after block `number` into `value`. Returns false if it is not cached. */
  get(number: number, address: Uint8Array, slot?: Uint8Array): boolean {
    this.#buffer.set(address)
    if (slot !== undefined) this.#buffer.set(slot, SLOT_AT)
    return (this.#chain as Chain).addon.stateGet(this.#buffer, slot !== undefined, number)
  }

  /**
   * Caches `value` for the key and the block of the last `get`. It must come from the store, and not be a guess.
   *
   * @param tagged that key as the store has it: a byte for its kind, and its hash
   * @param range the blocks around an old one after which the key has the same value
   */
  put(number: number, tagged: Uint8Array, range?: { readonly first: number; readonly last: number }): void {
    const { addon, newest } = this.#chain as Chain
    const isSlot = tagged[0] === Tag.slot
    if (range !== undefined) return addon.statePut(this.#buffer, isSlot, range.first, range.last, 0)

    // Leave the range open only if the diff layers show that no later block has changed the key.
    const isCovered = number >= mergedToOf(newest) && !(isSlot && newest.lastClearedAt > number)
    const isOpen = isCovered && !isChangedAfter(newest.layers, tagged, number)
    addon.statePut(this.#buffer, isSlot, number, isOpen ? OPEN : number, hashOfKey(tagged, 0))
  }
}

/** Returns true if a newer view has only added blocks to the chain. */
function isContinuedBy({ newest }: Chain, view: CachedView): boolean {
  return view.revision === newest.revision && view.hashAt(newest.head.number) === newest.head.hash
}

/**
 * Returns true if an older view belongs to this chain, so that the cached values are valid for it. It must
 * have the chain's revision, and must not predate the chain's first view unless both have the same head.
 */
function isOfChain(view: CachedView, { newest, first }: Chain): boolean {
  return (
    view.revision === newest.revision && (view.order >= first.order || view.head.hash === first.head.hash)
  )
}

/**
 * Lists the keys that the view's blocks after `number` have changed, by their `hashOfKey`. Returns undefined if
 * its diff layers do not have them all, because a block is already merged or has cleared storage.
 */
function changesSince(number: number, view: CachedView): Int32Array | undefined {
  if (mergedToOf(view) > number || view.lastClearedAt > number) return undefined

  const layers = view.layers.filter((layer) => layer.number > number)
  const keys = new Int32Array(layers.reduce((sum, { count }) => sum + count, 0))
  let at = 0
  for (const layer of layers) for (let i = 0; i < layer.count; i++) keys[at++] = layer.hash(i)
  return keys
}

/** Returns the newest block whose changes have been merged into a view's state tables. Each later block has a layer. */
function mergedToOf({ head, layers }: Pick<CachedView, 'head' | 'layers'>): number {
  return head.number - layers.length
}

/** This thread's cache. It serves all stores that the thread has open, and is emptied when they alternate. */
export const stateCache = new StateCache()
