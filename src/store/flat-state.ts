/**
 * The flat state: reads accounts, slots and code as of one block B, without a trie.
 *
 * The state tables hold the latest merged value of each key, and history holds the previous value for each
 * change. A read therefore checks, in this order:
 * 1. the diff layers up to B, newest first;
 * 2. the first history entry above B;
 * 3. the state tables.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { Lookup, type StateView } from '#chain/state-view.ts'
import { bigintFrom, bigintTo } from '#lib/bytes.ts'
import type { ReadTx } from '#io/storage/key-value.ts'
import { readBlockHash } from './rows/chain-rows.ts'
import type { BaseReader } from './base-state/base.ts'
import { getParts } from './parts.ts'
import { ACCOUNT_KEY_BYTES, decodeAccount, decodeSlot, SLOT_KEY_BYTES, Tag } from './rows/rows.ts'
import { valueBefore, type Widening } from './history/segments.ts'
import { nextSlot } from './history/next-slot.ts'
import { mergedTo, type Status } from './meta.ts'
import {
  nonZeroSlots,
  valueAfterLayers,
  valueBeforeLayers,
  type DiffLayers,
} from './diff-layers/diff-layers.ts'

export function flatState(
  tx: Pick<ReadTx, 'get' | 'seek' | 'next'>,
  position: StatePosition,
  partialState: PartialState = FULL_STATE,
): StateView {
  return new FlatState(tx, position, partialState)
}

/** Returns the position from which {@link flatState} reads the state after block `number`. */
export function statePosition(
  number: number,
  status: Readonly<Status>,
  diffLayers: DiffLayers,
): StatePosition {
  return {
    number,
    head: status.diffLayers.merge?.to ?? mergedTo(status),
    widening: status.widening,
    diffLayers,
  }
}

const FULL_STATE: PartialState = { hasPartialState: false }
const SLOTS = 1n << 256n

interface StatePosition {
  readonly number: number
  /** The newest block of which the tables contain any change. */
  readonly head: number
  readonly widening: Widening
  readonly diffLayers: DiffLayers
}

interface PartialState {
  /** If true, a key without a row is missing, unless the base layers have it. */
  readonly hasPartialState: boolean
  /** Opens the base layers, which are read only for keys without a row. */
  readonly below?: (() => BaseReader) | undefined
}

// Shared by all views, which is safe because each read fills and uses a probe synchronously.
const accountProbe = makeProbe(ACCOUNT_KEY_BYTES, Tag.account)
const slotProbe = makeProbe(SLOT_KEY_BYTES, Tag.slot)

class FlatState implements StateView {
  readonly #tx: Pick<ReadTx, 'get' | 'seek' | 'next'>
  readonly #position: StatePosition
  readonly #partialState: PartialState
  /** True if a key without a row may have its value in the diff layer of a later block. */
  readonly #mayChangeLater: boolean

  constructor(
    tx: Pick<ReadTx, 'get' | 'seek' | 'next'>,
    position: StatePosition,
    partialState: PartialState,
  ) {
    this.#tx = tx
    this.#position = position
    this.#partialState = partialState
    this.#mayChangeLater =
      partialState.hasPartialState && (position.diffLayers.at(-1)?.number ?? 0) > position.number
  }

  account(address: Address, out: Uint8Array): Lookup {
    accountProbe.key.set(address)
    const row = this.#read('accounts', accountProbe)
    if (row === undefined) {
      const { hasPartialState, below } = this.#partialState
      return hasPartialState ? (below?.().account(address, out) ?? Lookup.missing) : Lookup.absent
    }
    if (row.length === 0) return Lookup.absent
    decodeAccount(row, out)
    return Lookup.found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    slotProbe.key.set(address)
    slotProbe.key.set(slot, 20)
    const row = this.#read('storage', slotProbe)
    if (row === undefined && this.#partialState.hasPartialState && this.#partialState.below !== undefined)
      return this.#partialState.below().slot(address, slot, out)
    if (row === undefined || row.length === 0) {
      out.fill(0, 0, 32)
      return row === undefined && this.#partialState.hasPartialState ? Lookup.missing : Lookup.absent
    }
    decodeSlot(row, out)
    return Lookup.found
  }

  hasStorage(address: Address): boolean {
    const { number, head, diffLayers } = this.#position
    if (number >= head) return nonZeroSlots(this.#tx, diffLayers, { address, number }).next().done !== true
    // Only a master that re-derives an old block gets here, and its short history bounds the scan.
    const position = { ...this.#position, diffLayers: diffLayers.filter((block) => block.number <= number) }
    const value = new Uint8Array(32)
    for (let from = 0n; from < SLOTS; ) {
      const slot = nextSlot(this.#tx, { address, from: bigintTo(from, 32) }, position)
      if (slot === undefined) break
      if (this.slot(address, slot, value) === Lookup.found) return true
      from = bigintFrom(slot) + 1n
    }
    return false
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return getParts(this.#tx, 'code', codeHash) ?? this.#partialState.below?.().code(codeHash)
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    const hash = number > this.#position.number ? undefined : readBlockHash(this.#tx, number)
    if (hash === undefined) return Lookup.absent
    out.set(hash)
    return Lookup.found
  }

  #read(table: 'accounts' | 'storage', probe: Probe): Uint8Array | undefined {
    const { number, head, diffLayers } = this.#position
    return (
      valueAfterLayers(diffLayers, probe.tagged, number) ??
      (number < head ? valueBefore(this.#tx, 'history', probe.history, this.#position) : undefined) ??
      this.#tx.get(table, probe.key) ??
      (this.#mayChangeLater ? valueBeforeLayers(diffLayers, probe.tagged) : undefined)
    )
  }
}

/** A reusable history key. `key` is the part of it that is also the key of the latest value. */
interface Probe {
  readonly history: Uint8Array
  readonly tagged: Uint8Array
  readonly key: Uint8Array
}

function makeProbe(taggedBytes: number, tag: number): Probe {
  const history = new Uint8Array(8 + taggedBytes)
  history[4] = tag
  return { history, tagged: history.subarray(4, 4 + taggedBytes), key: history.subarray(5, 4 + taggedBytes) }
}
