/**
 * The layers under one snapshot of a store that began without a state. A key without a row in the store is
 * looked up in the copy of the whole state. If the copy does not cover the key yet, it is looked up among the
 * keys that calls have requested. The chunks of a snapshot take the place of the copy.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { Lookup } from '#chain/state-view.ts'
import { keccak256 } from '#wasm/keccak.ts'
import type { KeyValue, ReadTx } from '#io/storage/key-value.ts'
import type { BaseMark } from '#store/chunks/base-mark.ts'
import { codeKey } from '#store/chunks/keys.ts'
import type { ReadKey } from '#store/chunks/lookup.ts'
import { getParts } from '#store/parts.ts'
import { decodeAccount, decodeSlot } from '#store/rows/rows.ts'
import { type BaseReader, type BaseReads, slotKey } from './base.ts'
import { copiedValue } from './copy.ts'
import { type CopyMark, isTrueFor, readMark, type StoreChain } from './copy-mark.ts'

export interface Layers {
  readonly copy?: Pick<KeyValue, 'read'> | undefined
  readonly base?: BaseReads | undefined
  readonly chunks?: ((id: string) => ReadKey) | undefined
}

export class Below implements BaseReader {
  /** Undefined without a copy that is true for this chain. */
  readonly copied: CopyMark | undefined
  readonly #copy: ReadTx | undefined
  readonly #chunks: ReadKey | undefined
  readonly #openBase: () => BaseReader | undefined
  #base: BaseReader | undefined

  constructor({ copy, base, chunks }: Layers, chain: StoreChain, snapshot?: BaseMark) {
    this.#chunks = snapshot && chunks?.(snapshot.id)
    this.#copy = snapshot ? undefined : copy?.read()
    const mark = this.#copy && readMark(this.#copy)
    this.copied = mark && isTrueFor(mark, chain) ? mark : undefined
    this.#openBase = () => (this.#base ??= base?.reader((snapshot?.block ?? chain.first()).hash))
  }

  account(address: Address, out: Uint8Array): Lookup {
    const row = this.#value(keccak256(address))
    if (row === undefined) return this.#openBase()?.account(address, out) ?? Lookup.missing
    if (row.length === 0) return Lookup.absent
    decodeAccount(row, out)
    return Lookup.found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const row = this.#value(slotKey(address, slot))
    if (row === undefined) return this.#openBase()?.slot(address, slot, out) ?? Lookup.missing
    decodeSlot(row, out)
    return row.length === 0 ? Lookup.absent : Lookup.found
  }

  /** A code is named by its hash, so it is true on every chain. */
  code(codeHash: Hash32): Uint8Array | undefined {
    const code = this.#copy
      ? getParts(this.#copy, 'code', codeHash)
      : this.#chunks?.(codeKey(codeHash))?.slice()
    return code?.length ? code : this.#openBase()?.code(codeHash)
  }

  release(): void {
    this.#copy?.release()
    this.#base?.release()
  }

  #value(key: Uint8Array): Uint8Array | undefined {
    return this.#copy && this.copied ? copiedValue(this.#copy, this.copied, key) : this.#chunks?.(key)
  }
}
