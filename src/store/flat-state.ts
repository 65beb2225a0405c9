/**
 * The flat state: reads accounts, slots and code as of one block B, without a trie.
 *
 * The changes of the newest blocks are in *diff layers*, one list for each block, until they are merged into
 * the state tables. The tables hold the latest merged value of each key, and history holds the previous value
 * for each merged change. A read therefore checks, in this order:
 * 0. the sealed segments, if B is older than the store's own history. The other steps then read their last block;
 * 1. the diff layers up to B, newest first;
 * 2. the first history entry above B;
 * 3. the state tables;
 * 4. the base state, if the store is a *partial-state* store: one that started without a state.
 *
 * All of these have hashed keys, so a read hashes its key once. A *tagged* key is a hashed key after a byte
 * for its kind (account or slot). A slot's *plain* key is its unhashed key, which the store does not always
 * know.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import { readBlockHash } from './rows/chain-rows.ts'
import type { BaseLayers } from './base-state/base-layers.ts'
import { HASH_BYTES } from './base-state/entries.ts'
import { transientAccountKey, transientSlotKey } from './base-state/hashed-keys.ts'
import { clearedAt, isNoRow } from './cleared-storage.ts'
import { getParts } from './parts.ts'
import { firstSlots, hashOnlySlots, plainSlots, type SlotRange, slotsOf } from './preimages.ts'
import type { SealedHistory } from './sealed/sealed-history.ts'
import {
  ACCOUNT_KEY_BYTES,
  accountIn,
  lookUpAccount,
  lookUpSlot,
  SLOT_KEY_BYTES,
  Tag,
  withTag,
} from './rows/rows.ts'
import { valueBefore, type Widening } from './history/segments.ts'
import { mergedTo, type Status } from './meta.ts'
import {
  nonZeroSlots,
  valueAfterLayers,
  valueBeforeLayers,
  type DiffLayers,
} from './diff-layers/diff-layers.ts'

/**
 * The number of zero slots that `hasHashOnlySlots` examines before it assumes that a non-zero one follows.
 */
const HASH_ONLY_SLOTS_MAX = 16_384
const ABSENT = new Uint8Array(0)

type Reads = Pick<ReadTx, 'get' | 'seek' | 'next'>

/** The block at which state is read, with the parts of the store's status that such a read needs. */
export interface StatePosition extends Pick<Status, 'lastClearedAt'> {
  /** The state after this block is read. */
  readonly number: number
  /** The newest block of which the tables contain any change. */
  readonly head: number
  /**
   * How far old history has been compacted into wider block ranges, which determines where a read searches.
   */
  readonly widening: Widening
  readonly diffLayers: DiffLayers
  /** If true, the value of a key without a row is unknown, unless the base state has it. */
  readonly hasPartialState: boolean
  /** Set to read the state after an older block instead. `number` is then the last block of that history. */
  readonly sealed?: { readonly history: SealedHistory; readonly number: number } | undefined
}

/** A state that can name the key of its last read. */
export interface FlatStateView extends StateView {
  /** Returns the tagged key of the last account or slot that was read. It is valid until the next read of any view. */
  lastKey(kind: 'account' | 'slot'): Uint8Array
  /** Returns blocks after which that key has the same value, if sealed history has shown them. The next read overwrites them. */
  lastRange(): SealedHistory['lastRange'] | undefined
}

/**
 * Returns the state at a position. Only the view of a full state can list an account's slots.
 *
 * @param below opens the base state, which is read only for keys without a row
 */
export function flatState(tx: Reads, position: StatePosition, below: () => BaseLayers): FlatStateView {
  return new FlatState(tx, position, below)
}

/** Returns the position from which {@link flatState} reads the state after block `number`. */
export function statePosition(
  number: number,
  status: Readonly<Status>,
  { diffLayers, hasPartialState }: Pick<StatePosition, 'diffLayers' | 'hasPartialState'>,
): StatePosition {
  return {
    number,
    // A merge in progress has already written some changes of the blocks up to `to`.
    head: status.diffLayers.merge?.to ?? mergedTo(status),
    widening: status.widening,
    lastClearedAt: status.lastClearedAt,
    diffLayers,
    hasPartialState,
  }
}

/**
 * Reads a copy of a tagged key's value in its stored encoding, without the base state. The result is empty if the
 * key is absent, and undefined if a partial-state store has no row for it at this position.
 */
export function localValue(tx: Reads, position: StatePosition, tagged: Uint8Array): Uint8Array | undefined {
  return readLocal(tx, position, probeOf(tagged))?.slice()
}

/** Reads a copy of a tagged key's value like {@link localValue}, but falls back to the base state. */
export function readValue(
  tx: Reads,
  position: StatePosition,
  { tagged, below }: { readonly tagged: Uint8Array; readonly below: () => BaseLayers },
): Uint8Array | undefined {
  const probe = probeOf(tagged)
  return (readLocal(tx, position, probe) ?? readBase(tx, position, probe, below))?.slice()
}

/**
 * Reports whether the account with this hash has a non-zero slot whose plain key may be unknown. After
 * `HASH_ONLY_SLOTS_MAX` such slots that are zero, it stops looking and returns true.
 */
export function hasHashOnlySlots(tx: Reads, position: StatePosition, account: Hash32): boolean {
  let seen = 0
  for (const hash of hashedSlots(tx, position, account)) {
    seen++
    if (seen > HASH_ONLY_SLOTS_MAX || isNonZero(tx, position, { account, hash })) return true
  }
  return false
}

/** Yields the hashes of an account's slots whose plain keys may be unknown, including the deleted ones of sealed history. */
function* hashedSlots(tx: Reads, position: StatePosition, account: Hash32): Generator<Hash32> {
  yield* hashOnlySlots(tx, position, account)
  yield* position.sealed?.history.deletedHashes(account, position.sealed.number) ?? []
}

/** Lists the slots of one account whose plain keys are known, including those that only sealed history names. */
export function knownSlots(
  tx: Reads,
  range: SlotRange,
  { diffLayers, history }: { readonly diffLayers: DiffLayers; readonly history: SealedHistory | undefined },
): Uint8Array[] {
  const stored = plainSlots(tx, diffLayers, range)
  return history === undefined ? stored : firstSlots([...stored, ...history.deletedSlots(range)], range)
}

// All views share these probes, which is safe because each read fills and uses a probe synchronously.
const accountProbe = makeProbe('accounts', ACCOUNT_KEY_BYTES, Tag.account)
const slotProbe = makeProbe('storage', SLOT_KEY_BYTES, Tag.slot)
/** A view of the account hash in `slotProbe`. */
const slotOwner = accountIn(slotProbe.tagged)

class FlatState implements FlatStateView {
  readonly hasStorage?: NonNullable<StateView['hasStorage']>
  readonly slotKeys?: NonNullable<StateView['slotKeys']>

  readonly #tx: Reads
  readonly #position: StatePosition
  readonly #below: () => BaseLayers

  constructor(tx: Reads, position: StatePosition, below: () => BaseLayers) {
    this.#tx = tx
    this.#position = position
    this.#below = below

    if (position.hasPartialState) return
    this.hasStorage = (address) => hasStorage(tx, position, keccak256(address))
    this.slotKeys = (address) => slotKeys(tx, position, keccak256(address))
  }

  account(address: Address, out: Uint8Array): Lookup {
    accountProbe.key.set(transientAccountKey(address))
    return lookUpAccount(this.#read(accountProbe), out)
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    slotProbe.key.set(transientSlotKey(address, slot))
    return lookUpSlot(this.#read(slotProbe), out)
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    const { hasPartialState, sealed } = this.#position
    return (
      getParts(this.#tx, 'code', codeHash) ??
      (hasPartialState ? this.#below().code(codeHash) : undefined) ??
      sealed?.history.code(codeHash, sealed.number)
    )
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    const { sealed } = this.#position
    if (number > (sealed ?? this.#position).number) return Lookup.absent

    const hash = readBlockHash(this.#tx, number) ?? sealed?.history.blockHash(number)
    if (hash === undefined) return Lookup.absent
    out.set(hash)
    return Lookup.found
  }

  lastKey(kind: 'account' | 'slot'): Uint8Array {
    return (kind === 'slot' ? slotProbe : accountProbe).tagged
  }

  lastRange(): SealedHistory['lastRange'] | undefined {
    return this.#position.sealed?.history.lastRange
  }

  #read(probe: Probe): Uint8Array | undefined {
    return (
      readLocal(this.#tx, this.#position, probe) ?? readBase(this.#tx, this.#position, probe, this.#below)
    )
  }
}

/** Returns true if the account with this hash has a non-zero slot. */
function hasStorage(tx: Reads, position: StatePosition, account: Hash32): boolean {
  const { number, head, diffLayers } = position

  // `nonZeroSlots` cannot read a block that is older than the tables, so list all slots in that case. Only a
  // master that re-derives an old block takes this slow path.
  if (number < head || position.sealed) return slotKeys(tx, position, account).length > 0
  return nonZeroSlots(tx, diffLayers, { account, number }).next().done !== true
}

/** Lists the non-zero slots of the account with this hash, each with its plain key if that is known. */
function slotKeys(tx: Reads, position: StatePosition, account: Hash32): { hash: Hash32; key?: Hash32 }[] {
  const named = knownSlots(tx, slotsOf(account), { ...position, history: position.sealed?.history })
    .map((plain) => plain.subarray(HASH_BYTES))
    .map((key) => ({ hash: keccak256(key), key }))
  const others = [...hashedSlots(tx, position, account)].map((hash) => ({ hash }))

  // A slot may be in both lists. The entry with the plain key then wins, because it comes later.
  const distinct = new Map([...others, ...named].map((slot) => [wordKey(slot.hash), slot]))
  return [...distinct.values()].filter(({ hash }) => isNonZero(tx, position, { account, hash }))
}

function isNonZero(
  tx: Reads,
  position: StatePosition,
  { account, hash }: Record<'account' | 'hash', Hash32>,
): boolean {
  return Boolean(localValue(tx, position, withTag(Tag.slot, concatBytes(account, hash)))?.length)
}

/** Reads a key without the base state. Returns undefined if a partial-state store does not have it locally. */
function readLocal(tx: Reads, position: StatePosition, probe: Probe): Uint8Array | undefined {
  const { number, head, diffLayers, hasPartialState, sealed } = position
  const replaced = sealed?.history.value(probe.tagged, sealed.number)
  if (replaced !== undefined) return replaced

  const row =
    valueAfterLayers(diffLayers, probe.tagged, number) ??
    (number < head ? valueBefore(tx, 'history', probe.history, position) : undefined) ??
    tx.get(probe.table, probe.key)
  if (!hasPartialState) return row ?? ABSENT

  // If the key has no row, use the previous value that the diff layer of a later block may have recorded.
  const mayChangeLater = (diffLayers.at(-1)?.number ?? 0) > number
  const value = row ?? (mayChangeLater ? valueBeforeLayers(diffLayers, probe.tagged) : undefined)

  // When a slot of cleared storage is first written, history records a placeholder as its previous value
  // (`isNoRow`). That only says that the slot had no row, so the base state must decide.
  return value && isNoRow(probe.tagged, value) ? undefined : value
}

/**
 * Reads a key from the base state. A slot is absent if its account's storage was cleared at or before the
 * position. If it was cleared later, a copy of the state from after that block lacks the old value, and is
 * skipped.
 */
function readBase(
  tx: Reads,
  position: StatePosition,
  probe: Probe,
  below: () => BaseLayers,
): Uint8Array | undefined {
  const cleared = probe === slotProbe ? clearedAt(tx, position, slotOwner) : undefined
  if (cleared !== undefined && cleared <= position.number) return ABSENT
  return below().value(probe.key, cleared)
}

/** Fills the shared probe for a tagged key, and returns it. */
function probeOf(tagged: Uint8Array): Probe {
  const probe = tagged[0] === Tag.slot ? slotProbe : accountProbe
  probe.tagged.set(tagged)
  return probe
}

/**
 * A reusable buffer for the key under which history is searched: `segment 4 ‖ tag 1 ‖ key ‖ block 4`, with
 * sizes in bytes, where a segment is a range of blocks. `history` is the whole buffer, and `tagged` and `key`
 * are views of it. `key` is the key of the latest value in `table`.
 */
interface Probe {
  readonly table: 'accounts' | 'storage'
  readonly history: Uint8Array
  readonly tagged: Uint8Array
  readonly key: Uint8Array
}

function makeProbe(table: Probe['table'], taggedBytes: number, tag: number): Probe {
  const history = new Uint8Array(8 + taggedBytes)
  history[4] = tag
  return {
    table,
    history,
    tagged: history.subarray(4, 4 + taggedBytes),
    key: history.subarray(5, 4 + taggedBytes),
  }
}
