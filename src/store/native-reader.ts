/**
 * Keeps this thread's native reader in step with the views of a store. The *reader* is the Rust code through
 * which the EVM reads accounts and slots (crates/evm/src/state), and a *view* is a read transaction on one
 * commit.
 *
 * The reader has a copy of the *diff layers*, the newest blocks' lists of changes that are not yet merged
 * into the state tables. It also has a cache of values, which it checks against those layers. Both belong to
 * one *chain*: a sequence of commits of one store between which blocks are only added and merged. Anything
 * else that can change a value, such as a reorg or the replacement of a wrong base state, resets the reader
 * and starts a new chain. An older view of the current chain can still use the reader, but a view of an
 * earlier chain cannot.
 *
 * The reader reads one *selected* state at a time, through the transactions of that state's view. A view must
 * therefore be deselected before its transactions end.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { nativeCode, type StateAddon } from '#ethereum/revm/module.ts'
import { assert } from '#base/lib/assert.ts'
import type { DiffLayers } from './diff-layers/diff-layers.ts'

/**
 * The default number of slots in the reader's cache. It also holds an eighth as many accounts, and takes 15
 * MB when full.
 */
export const CACHED_SLOTS_MAX = 131_072
/** The id of a state that the reader cannot read. */
export const NOT_SELECTED = 0
/** The highest id of a selected state, after which ids start again at 1. */
const ID_MAX = 0x3fff_ffff

/**
 * Offsets in the buffer of a read: `address 20 ‖ slot 32 ‖ value`. An account's value is followed by a byte
 * that is 1 if the account exists.
 */
const SLOT_AT = 20
const VALUE_AT = 52
const NO_TABLES = new Float64Array(0)

/** The settings that all views of one store share. The object also identifies that store. */
export interface ReaderSettings {
  readonly cachedSlotsMax: number
}

/** What the reader needs of one store view. */
export interface ReaderView {
  readonly store: ReaderSettings
  /** The view's serial number among the store's views, which increases as they are opened. */
  readonly order: number
  /** A text that differs between two commits if anything but a new block may have changed a value. */
  readonly revision: string
  readonly head: BlockRef
  readonly layers: DiffLayers
  readonly hasPartialState: boolean
  /**
   * The newest block that has cleared an account's storage in the base state. Its diff layer does not list
   * the base state's slots of that account, although they become zero (cleared-storage.ts).
   */
  readonly lastClearedAt: number
  /** The native handles of five tables, in the order that crates/native/src/state.rs expects. */
  readonly tables: Float64Array
  hashAt(number: number): BlockHash | undefined
}

/** The chain of commits that the reader currently follows, and how far it has followed it. */
interface Chain {
  readonly addon: StateAddon
  readonly store: ReaderSettings
  readonly revision: string
  /** The first view that the reader has followed on this chain. */
  readonly first: Pick<ReaderView, 'order' | 'head'>
  /**
   * The `order` of the newest view that the reader has followed. `head` and `mergedTo` belong to that view
   * too.
   */
  order: number
  head: BlockRef
  mergedTo: number
}

/** The JavaScript side of the native reader. */
class NativeReader {
  readonly #buffer = new Uint8Array(VALUE_AT + ACCOUNT_BYTES + 1)
  /** The value of the last read, and the one that `remember` caches. */
  readonly value = this.#buffer.subarray(VALUE_AT)

  #chain: Chain | undefined
  #selected: { readonly view: ReaderView; readonly number: number; readonly id: number } | undefined
  #lastId = 0

  /** Selects the state after block `number` of a view. Returns its id, which is valid until another one is selected. */
  select(view: ReaderView, number: number): number {
    const selected = this.#selected
    if (selected?.view === view && selected.number === number) return selected.id

    const chain = this.#follow(view)
    if (chain === undefined) return NOT_SELECTED

    // Let the reader use the view's tables only if they end exactly where its own layers begin, and are not
    // newer than the block. The tables of an older view fail this test: they lack the layers that have been
    // merged since, which the reader has dropped.
    const hasTables = mergedToOf(view) === chain.mergedTo && number >= chain.mergedTo
    const id = (this.#lastId % ID_MAX) + 1
    this.#lastId = id
    chain.addon.stateSelect(id, number, view.hasPartialState, hasTables ? view.tables : NO_TABLES)
    this.#selected = { view, number, id }
    return id
  }

  /** Deselects a view if it is selected. Call this before the view's transactions end. */
  release(view: ReaderView): void {
    if (this.#selected?.view === view) this.#deselect()
  }

  /**
   * Reads an account, or one of its slots, into `value`. Returns false if the reader cannot, in which case
   * the caller must read the key in JavaScript (flat-state.ts).
   */
  read(id: number, address: Uint8Array, slot?: Uint8Array): boolean {
    if (id === NOT_SELECTED) return false

    this.#buffer.set(address)
    if (slot !== undefined) this.#buffer.set(slot, SLOT_AT)
    return this.#chain?.addon.stateRead(id, slot !== undefined, this.#buffer) === true
  }

  /**
   * Caches `value` for the key of the last `read`, which has returned false. The value must have been read
   * from the store, and not guessed in a trial.
   */
  remember(id: number, kind: 'account' | 'slot'): void {
    if (id !== NOT_SELECTED) this.#chain?.addon.stateRemember(id, kind === 'slot', this.#buffer)
  }

  #deselect(): void {
    this.#selected = undefined
    this.#chain?.addon.stateSelect(NOT_SELECTED, 0, false, NO_TABLES)
  }

  /**
   * Advances or resets the reader so that it can serve a view, and returns its chain. Returns undefined if
   * the view is of an earlier chain, or if there is no native addon.
   */
  #follow(view: ReaderView): Chain | undefined {
    const known = this.#chain?.store === view.store ? this.#chain : undefined
    if (known !== undefined && view.order < known.order) return isOfChain(view, known) ? known : undefined

    const isSameChain =
      known?.revision === view.revision &&
      mergedToOf(view) >= known.mergedTo &&
      view.hashAt(known.head.number) === known.head.hash
    const chain = isSameChain ? known : this.#reset(view)
    if (chain !== undefined && chain.order !== view.order) this.#advance(chain, view)
    return chain
  }

  /** Empties the reader and starts a new chain at this view. */
  #reset(view: ReaderView): Chain | undefined {
    const addon = nativeCode()?.state
    if (addon === undefined) return undefined

    const { store, revision, order, head } = view
    const mergedTo = mergedToOf(view)
    this.#forget()
    addon.stateReset(store.cachedSlotsMax, mergedTo)
    addLayers(addon, view, mergedTo)

    this.#chain = { addon, store, revision, first: { order, head }, order, head, mergedTo }
    return this.#chain
  }

  /** Moves the reader to a newer view of the same chain: drops the merged layers and adds the new ones. */
  #advance(chain: Chain, view: ReaderView): void {
    const mergedTo = mergedToOf(view)
    this.#forget()
    if (mergedTo !== chain.mergedTo) chain.addon.stateDropLayers(mergedTo)
    addLayers(chain.addon, view, chain.head.number)

    chain.order = view.order
    chain.head = view.head
    chain.mergedTo = mergedTo
    this.#chain = chain
  }

  /**
   * Forgets the chain before the layers are changed, so that the next read resets the reader if the change
   * fails halfway.
   */
  #forget(): void {
    this.#deselect()
    this.#chain = undefined
  }
}

/**
 * Returns true if an older view belongs to this chain, so that the reader's values are valid for it. It must
 * have the chain's revision, and must not predate the chain's first view unless both have the same head.
 */
function isOfChain(view: ReaderView, { revision, first }: Chain): boolean {
  return view.revision === revision && (view.order >= first.order || view.head.hash === first.head.hash)
}

/** Returns the newest block whose changes have been merged into a view's state tables. Each later block has a layer. */
function mergedToOf({ head, layers }: ReaderView): number {
  return head.number - layers.length
}

/** Adds the layers of a view that are newer than block `after`. */
function addLayers(addon: StateAddon, { layers, lastClearedAt }: ReaderView, after: number): void {
  for (const layer of layers.filter(({ number }) => number > after)) {
    const isAdded = addon.stateAddLayer(...layer.lists(), layer.number === lastClearedAt)
    assert(isAdded, 'a diff layer has a value for each key')
  }
}

/** This thread's reader. Like its native counterpart, it serves all stores that the thread has open. */
export const nativeReader = new NativeReader()
