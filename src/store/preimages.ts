/**
 * The preimages of slot hashes, which are the slots' *plain* (unhashed) keys. A store with the full state
 * uses them to list an account's slots in key order. The table's keys are:
 *
 *     0 ‖ account hash ‖ slot          a slot whose plain key a frame has supplied
 *     1 ‖ account hash ‖ slot hash     a slot that is known only by its hash
 *     2                                the key at which pruning resumes
 *
 * A row is written when a slot is created in the `storage` table, and stays until the slot has left the state
 * history. The newest blocks' changes are not in that table yet, but in *diff layers*, one list for each
 * block. Together, this table and the layers have every slot that is non-zero at any block of the state
 * history.
 */
import type { Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes, concatBytes, equalBytes } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { afterAccount, HASH_BYTES, type Range } from './base-state/entries.ts'
import type { DiffLayers } from './diff-layers/diff-layers.ts'
import { rowIn } from './history/runs.ts'
import { historyKey, valueBefore } from './history/segments.ts'
import { ACCOUNT_KEY_BYTES, accountIn, SLOT_KEY_BYTES, Tag, withTag } from './rows/rows.ts'

/** The first key byte of a slot whose preimage is known, and of one whose preimage is not. */
const KNOWN = 0
const UNKNOWN = 1
const CURSOR_KEY = Uint8Array.of(2)
/**
 * The number of rows that pruning visits for each deleted slot. At this rate, at most about a third of the
 * table is obsolete.
 */
export const VISITS_PER_DELETION = 3
const EMPTY = new Uint8Array(0)
/** The buffer for row keys. It is reused, because V8 allocates each array over 64 bytes outside its heap. */
const rowKey = new Uint8Array(SLOT_KEY_BYTES)

type Reads = Pick<ReadTx, 'get' | 'seek' | 'next'>

/** Selects the first `count` keys of the form `account hash ‖ slot` within a range. */
export interface SlotRange extends Pick<Range, 'from' | 'to'> {
  readonly count: number
}

/** Writes preimages within one transaction. */
export class PreimageWriter {
  readonly #tx: WriteTx
  /**
   * Whether the table may have slots that are known only by their hash. It is false in most stores, which
   * saves a search for each slot.
   */
  #hasUnknown: boolean

  constructor(tx: WriteTx) {
    this.#tx = tx
    this.#hasUnknown = tx.seek('preimages', Uint8Array.of(UNKNOWN))?.key[0] === UNKNOWN
  }

  /** Writes a non-zero slot to the `storage` table, and records it. */
  putSlot(key: Uint8Array, value: Uint8Array, preimage: Hash32 | undefined): void {
    const isCreated = this.#tx.insert('storage', key, value)
    if (!isCreated) this.#tx.put('storage', key, value)
    this.record(key, preimage, isCreated)
  }

  /**
   * Records that a slot is set to a non-zero value. A new slot (`isCreated`) gets a row under its plain key,
   * or under its hash if `preimage` is undefined. For an existing slot, the only change is that a row under
   * its hash is replaced once `preimage` is given.
   *
   * @param key `account hash ‖ slot hash`
   */
  record(key: Uint8Array, preimage: Hash32 | undefined, isCreated: boolean): void {
    const mayResolveUnknown = this.#hasUnknown && preimage !== undefined
    if (!isCreated && !mayResolveUnknown) return

    rowKey[0] = UNKNOWN
    rowKey.set(key, 1)
    if (preimage === undefined) {
      this.#hasUnknown = true
      return this.#tx.put('preimages', rowKey, EMPTY)
    }

    const wasUnknown = this.#hasUnknown && this.#tx.remove('preimages', rowKey)
    rowKey[0] = KNOWN
    rowKey.set(preimage, ACCOUNT_KEY_BYTES)
    if (isCreated || wasUnknown) this.#tx.insert('preimages', rowKey, EMPTY)
  }
}

/**
 * Visits the next `count` rows in a cycle, and removes those whose slots are zero throughout the state
 * history. This scan is needed because the deletion of a slot may lack the plain key, and so cannot find the
 * slot's row.
 *
 * @param history `number` is the oldest retained block, and `head` the newest one of which the tables have a change
 */
export function prunePreimages(tx: WriteTx, history: Parameters<typeof valueBefore>[3], count: number): void {
  if (count === 0) return

  // Collect the next keys, starting at the stored cursor.
  const keys: Uint8Array[] = []
  const isSlot = (key: Uint8Array): boolean => key.length === SLOT_KEY_BYTES
  let row = tx.seek('preimages', tx.get('preimages', CURSOR_KEY)?.slice() ?? Uint8Array.of(KNOWN))
  for (; row && isSlot(row.key) && keys.length < count; row = tx.next('preimages')) keys.push(row.key.slice())

  // Store the cursor for the next call. At the end of the table remove it, so that the next call starts over.
  if (row && isSlot(row.key)) tx.put('preimages', CURSOR_KEY, row.key.slice())
  else tx.remove('preimages', CURSOR_KEY)

  // Remove the row of each slot that is zero now and has no change within the history.
  for (const key of keys) {
    const slot = key.subarray(ACCOUNT_KEY_BYTES)
    const hashed = concatBytes(accountIn(key), key[0] === KNOWN ? keccak256(slot) : slot)
    if (tx.get('storage', hashed) !== undefined) continue
    if (valueBefore(tx, 'history', historyKey(withTag(Tag.slot, hashed), 0), history) === undefined)
      tx.remove('preimages', key)
  }
}

/** Lists the slots in a range whose plain keys are known, as `account hash ‖ slot`, in ascending order. */
export function plainSlots(tx: Reads, layers: DiffLayers, range: SlotRange): Uint8Array[] {
  const keys: Uint8Array[] = []
  const end = withTag(KNOWN, range.to)
  let row = tx.seek('preimages', withTag(KNOWN, range.from))
  for (; row && keys.length < range.count && compareBytes(row.key, end) < 0; row = tx.next('preimages'))
    keys.push(row.key.slice(1))

  // Add the slots from the diff layers. If the table has already supplied `count` keys, skip the accounts
  // after the last one.
  const last = keys[range.count - 1] ?? range.to
  for (const { tagged, preimage } of slotsInLayers(layers, range.from, last))
    if (preimage !== undefined) keys.push(concatBytes(accountIn(tagged), preimage))
  return firstSlots(keys, range)
}

/** Sorts keys, and returns the distinct ones that the range selects. */
export function firstSlots(keys: readonly Uint8Array[], { from, to, count }: SlotRange): Uint8Array[] {
  return keys
    .filter((key) => compareBytes(from, key) <= 0 && compareBytes(key, to) < 0)
    .sort(compareBytes)
    .filter((key, i, all) => i === 0 || !equalBytes(key, all[i - 1] as Uint8Array))
    .slice(0, count)
}

/** Returns the range of all slots of the account with this hash. */
export function slotsOf(account: Hash32, count = Number.POSITIVE_INFINITY): SlotRange {
  return { from: account, to: afterAccount(account), count }
}

/** Yields the hashes of an account's slots whose preimages the store may lack. Some may be zero at block `number`. */
export function* hashOnlySlots(
  tx: Reads,
  { diffLayers, number }: { readonly diffLayers: DiffLayers; readonly number: number },
  account: Hash32,
): Generator<Hash32> {
  // Ignore the layers above `number`, because a reorg may remove them and their preimages while a caller is
  // still listing the slots.
  const layers = diffLayers.filter((layer) => layer.number <= number)
  const changes = [...slotsInLayers(layers, account, account)]
  const hashOf = (tagged: Uint8Array): string => wordKey(tagged, ACCOUNT_KEY_BYTES)
  const named = new Set(
    changes.filter(({ preimage }) => preimage !== undefined).map(({ tagged }) => hashOf(tagged)),
  )

  // Yield the slots that the layers have created without a preimage.
  for (const { tagged } of changes)
    if (!named.has(hashOf(tagged)) && tx.get('storage', tagged.subarray(1)) === undefined)
      yield tagged.subarray(ACCOUNT_KEY_BYTES)

  // Yield the table's hash-only slots, unless a layer has supplied their preimage since.
  const prefix = withTag(UNKNOWN, account)
  for (let row = tx.seek('preimages', prefix); row && rowIn(prefix, row); row = tx.next('preimages'))
    if (!named.has(hashOf(row.key))) yield row.key.slice(ACCOUNT_KEY_BYTES)
}

/**
 * Yields the layers' changes that set a slot to a non-zero value, for a range of accounts. The range is
 * inclusive, and is given by the account hashes at the start of the keys `first` and `last`.
 */
function* slotsInLayers(layers: DiffLayers, first: Uint8Array, last: Uint8Array) {
  const from = withTag(Tag.slot, first.subarray(0, HASH_BYTES))
  const lastAccount = last.subarray(0, HASH_BYTES)
  for (const layer of layers)
    for (let i = layer.firstFrom(from); i < layer.count; i++) {
      const tagged = layer.key(i)
      if (compareBytes(accountIn(tagged), lastAccount) > 0) break
      if (layer.after(i).length > 0) yield { tagged, preimage: layer.preimage(i) }
    }
}

/** Encodes a stored slot value with its preimage in front, if that is known and the value is not zero. */
export function withPreimage(value: Uint8Array, preimage: Hash32 | undefined): Uint8Array {
  return preimage === undefined || value.length === 0 ? value : concatBytes(preimage, value)
}

/** Splits the result of {@link withPreimage} into views. A value by itself has at most 32 bytes. */
export function splitPreimage(bytes: Uint8Array): { readonly value: Uint8Array; readonly preimage?: Hash32 } {
  return bytes.length <= HASH_BYTES
    ? { value: bytes }
    : { value: bytes.subarray(HASH_BYTES), preimage: bytes.subarray(0, HASH_BYTES) }
}
