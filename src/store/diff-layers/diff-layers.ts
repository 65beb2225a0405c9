/**
 * Reads state from diff layers. A *diff layer* is the sorted list of one block's state changes. As in geth,
 * the newest blocks are served from these lists, and are merged into the state tables later in batches
 * (README.md). Keys are *tagged*: a byte for the kind (account or slot) precedes the hashed key.
 */
import { compareBytes, concatBytes, equalBytes } from '#base/lib/bytes.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import { mergedTo, type Status } from '#store/meta.ts'
import { Tag } from '#store/rows/rows.ts'
import { rowIn } from '#store/history/runs.ts'
import { hashOfKey, DiffLayer } from './diff-layer.ts'

const SLOT_TAG = Uint8Array.of(Tag.slot)

/** The diff layers of a *view*, a consistent read of the store, from the oldest layer up to the head. */
export type DiffLayers = readonly DiffLayer[]

/** Caches the diff layers that this thread has loaded. */
export class DiffLayerCache {
  #blocks: DiffLayers = []
  /**
   * The store's count of undone blocks when `#blocks` was loaded. While it stays the same, no layer was
   * replaced.
   */
  #undone = 0

  /**
   * Returns the diff layers of a view, to which both `tx` and `status` must belong. The result is
   * immutable.
   */
  at(tx: Pick<ReadTx, 'get'>, status: Readonly<Status>): DiffLayers {
    const { blocks, undone } = status.diffLayers
    const known = this.#blocks

    // The layers begin after the last merged block. `offset` is the position of that first layer in the
    // cache.
    const first = mergedTo(status) + 1
    const offset = first - (known[0]?.number ?? first)
    const isSameChain = undone === this.#undone
    if (isSameChain && offset === 0 && known.length === blocks) return known

    // Reuse the cached layers and load the others. After an undo, check that a cached layer is still the stored one.
    this.#blocks = Array.from({ length: blocks }, (_, i) => {
      const cached = known[offset + i]
      const isValid = cached !== undefined && (isSameChain || cached.isIn(tx))
      return isValid ? cached : new DiffLayer(tx, first + i)
    })
    this.#undone = undone
    return this.#blocks
  }

  /** Empties the cache. Call this after a failed transaction, whose layers were never stored. */
  clear(): void {
    this.#blocks = []
  }
}

/**
 * Returns the value set by the key's newest change up to block `number`, or undefined if no layer changed it.
 */
export function valueAfterLayers(
  blocks: DiffLayers,
  tagged: Uint8Array,
  number: number,
): Uint8Array | undefined {
  const hash = hashOfKey(tagged, 0)
  for (let b = blocks.length - 1; b >= 0; b--) {
    const block = blocks[b] as DiffLayer
    const i = block.number <= number ? block.find(tagged, hash) : -1
    if (i >= 0) return block.after(i)
  }
  return undefined
}

/** Returns true if the layer of a block after `number` changes the key. */
export function isChangedAfter(blocks: DiffLayers, tagged: Uint8Array, number: number): boolean {
  const hash = hashOfKey(tagged, 0)
  for (let b = blocks.length - 1; b >= 0; b--) {
    const block = blocks[b] as DiffLayer
    if (block.number <= number) break
    if (block.find(tagged, hash) >= 0) return true
  }
  return false
}

/**
 * Returns the value before the key's oldest change in the layers, or undefined if no layer changed it. Only a
 * store that started without a state records previous values.
 */
export function valueBeforeLayers(blocks: DiffLayers, tagged: Uint8Array): Uint8Array | undefined {
  const hash = hashOfKey(tagged, 0)
  for (const block of blocks) {
    const i = block.find(tagged, hash)
    if (i >= 0) return block.before(i)
  }
  return undefined
}

/** Returns the first `count` distinct tagged keys at or after `from`. */
export function keysInLayers(blocks: DiffLayers, from: Uint8Array, count: number): Uint8Array[] {
  const keys: Uint8Array[] = []
  const changes = new SortedChanges(blocks, from)
  for (let change = changes.peek(); change && keys.length < count; change = changes.next()) {
    const isNewKey = keys.length === 0 || !equalBytes(change.key, keys.at(-1) as Uint8Array)
    if (isNewKey) keys.push(change.key)
  }
  return keys
}

/**
 * Yields the tagged keys of an account's non-zero slots after block `number`, in no particular order. It
 * covers the layers and the tables, but not the base state. The tables must contain no change of a later
 * block.
 *
 * Taking only the first result is cheap even for a large account, because nearly every key that is skipped
 * before it is one of the few that the layers have changed.
 */
export function* nonZeroSlots(
  tx: Pick<ReadTx, 'seek' | 'next'>,
  blocks: DiffLayers,
  { account, number }: { readonly account: Uint8Array; readonly number: number },
): Generator<Uint8Array> {
  const prefix = concatBytes(SLOT_TAG, account)
  const changes = new SortedChanges(
    blocks.filter((block) => block.number <= number),
    prefix,
  )

  // Yield the slots whose newest change in the layers is non-zero.
  for (let change = changes.peek(); change && equalBytes(change.key.subarray(0, prefix.length), prefix);) {
    const { block, index, key } = change
    change = changes.next()
    const isNewest = change === undefined || !equalBytes(change.key, key)
    if (isNewest && block.after(index).length > 0) yield key
  }

  // Yield the non-zero slots in the table that no layer has changed.
  for (let row = tx.seek('storage', account); row && rowIn(account, row); row = tx.next('storage')) {
    const tagged = concatBytes(SLOT_TAG, row.key)
    if (row.value.length > 0 && valueAfterLayers(blocks, tagged, number) === undefined) yield tagged
  }
}

/** One change of a diff layer: its tagged key, and its index in the layer `block`. */
export interface Change {
  readonly block: DiffLayer
  readonly index: number
  readonly key: Uint8Array
}

/**
 * Iterates over the changes of several diff layers from a tagged key on, ordered by key and then by block.
 */
export class SortedChanges {
  /** The next change of each layer, sorted so that the smallest is last. */
  readonly #cursors: Change[] = []

  constructor(blocks: DiffLayers, from: Uint8Array) {
    for (const block of blocks) this.#add(block, block.firstFrom(from))
  }

  peek(): Change | undefined {
    return this.#cursors.at(-1)
  }

  /** Drops the smallest change and returns the next one. */
  next(): Change | undefined {
    const { block, index } = this.#cursors.pop() as Change
    this.#add(block, index + 1)
    return this.peek()
  }

  /** Inserts a layer's change `index` among the cursors, unless the layer has no more changes. */
  #add(block: DiffLayer, index: number): void {
    if (index === block.count) return
    const cursors = this.#cursors
    const key = block.key(index)

    // Find its position by binary search. The cursors descend by key, and then by block.
    let low = 0
    for (let high = cursors.length; low < high;) {
      const middle = (low + high) >>> 1
      const other = cursors[middle] as Change
      const order = compareBytes(other.key, key) || other.block.number - block.number
      if (order > 0) low = middle + 1
      else high = middle
    }

    for (let i = cursors.length; i > low; i--) cursors[i] = cursors[i - 1] as Change
    cursors[low] = { block, index, key }
  }
}
