/**
 * The `alloc` of a genesis file: the accounts, storage and code of block 0. It stays in the file's bytes and is
 * decoded one account at a time, because as objects it would take many times the size of the file. As in geth, the
 * last of several entries for an address or slot counts, and an empty account exists.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Field, JsonDocument } from '#ethereum/chain/codec/json-document.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { AccountChange, Code, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { slotLeaf } from '#ethereum/chain/trie/state-trie.ts'
import { GenesisFields } from './genesis-fields.ts'
import { genesisLimits } from './limits.ts'

const NO_CODE = new Uint8Array(0)

export class GenesisAlloc {
  readonly #document: JsonDocument
  readonly #alloc: Field | undefined

  /**
   * Validates every account and slot, so that no method can fail later.
   *
   * @throws Fault chain/malformed
   */
  constructor(document: JsonDocument, alloc: Field | undefined) {
    this.#document = document
    this.#alloc = alloc

    let entries = 0
    for (const [key, at] of document.members(alloc, 'alloc')) {
      const path = `alloc.${key}`
      addressOf(key)
      checkCount(++entries)

      for (const [slot, valueAt] of document.members(this.#account(at, path).storage, `${path}.storage`)) {
        wordOf(slot, `the key ${path}.storage.${slot}`)
        this.#word(valueAt, `${path}.storage.${slot}`)
        checkCount(++entries)
      }
    }
  }

  /** Yields the accounts in the order of their addresses. */
  *accounts(): Generator<AccountChange> {
    for (const [address, at] of this.#sorted(this.#alloc, addressOf)) {
      const { nonce, balance, code } = this.#account(at)
      yield { address, after: { nonce, balance, codeHash: keccak256(code) } }
    }
  }

  /** Yields the non-zero slots in the order of addresses and keys. */
  *slots(): Generator<SlotChange> {
    for (const [address, at] of this.#sorted(this.#alloc, addressOf))
      for (const [key, valueAt] of this.#sorted(this.#account(at).storage, wordOf)) {
        const value = fromHex(this.#word(valueAt))
        if (value.some((byte) => byte !== 0)) yield { address, key, value }
      }
  }

  /** Yields the code of each contract. */
  *codes(): Generator<Code> {
    for (const [, at] of this.#sorted(this.#alloc, addressOf)) {
      const { code } = this.#account(at)
      if (code.length > 0) yield { hash: keccak256(code), code }
    }
  }

  /** Computes the state root of block 0. */
  stateRoot(): Uint8Array {
    const accounts = new RootBuilder()
    const slots = new RootBuilder()

    for (const [hash, at] of this.#sorted(this.#alloc, (key) => hashOf(addressOf(key)))) {
      const { nonce, balance, code, storage } = this.#account(at)
      const root = this.#rootOf(storage, slots)
      accounts.leaf(hash, encodeRlp([rlpOf(nonce), rlpOf(balance), root, keccak256(code)]))
    }
    return accounts.root()
  }

  /** Returns the storage root of an account, or undefined if the account is not listed. */
  storageRoot(address: Address): Uint8Array | undefined {
    const wanted = toHex(address)
    let last: number | undefined
    for (const [key, at] of this.#document.members(this.#alloc, 'alloc'))
      if (addressOf(key) === wanted) last = at
    return last === undefined ? undefined : this.#rootOf(this.#account(last).storage, new RootBuilder())
  }

  #rootOf(storage: Field, builder: RootBuilder): Uint8Array {
    for (const [hash, at] of this.#sorted(storage, (key) => hashOf(wordOf(key)))) {
      const leaf = slotLeaf(fromHex(this.#word(at)))
      if (leaf !== undefined) builder.leaf(hash, leaf)
    }
    return builder.root()
  }

  /** Yields an object's distinct keys, converted by `keyOf`, in ascending order with the offsets of their values. */
  *#sorted(object: Field | undefined, keyOf: (key: string) => Hex): Generator<[Uint8Array, number]> {
    const offsets = new Map<Hex, number>()
    for (const [key, at] of this.#document.members(object, 'alloc')) offsets.set(keyOf(key), at)
    for (const key of [...offsets.keys()].sort()) yield [fromHex(key), offsets.get(key) as number]
  }

  #account(at: number, path = 'alloc') {
    const fields = new GenesisFields(this.#document, [at], path)
    return {
      nonce: fields.quantity('nonce', 64) ?? 0n,
      balance: fields.quantity('balance', 256) ?? 0n,
      code: fields.bytes('code') ?? NO_CODE,
      storage: fields.field('storage') ?? [],
    }
  }

  #word(at: number, what = 'a slot'): Hex {
    return wordOf(this.#document.value([at], what) ?? '', what)
  }
}

function checkCount(entries: number): void {
  const { value } = genesisLimits.genesisEntriesMax
  if (entries <= value) return
  throw new Fault(
    'chain/malformed',
    `alloc has more than ${value} accounts and slots: omit --genesis to attach to the running node, and give --chain only the file's config if that is needed`,
  )
}

function addressOf(key: string): Hex {
  const digits = key.toLowerCase().replace(/^0x/, '')
  if (/^[\da-f]{40}$/.test(digits)) return `0x${digits}`
  throw new Fault('chain/malformed', `the key alloc.${key.slice(0, 80)} must be 20 bytes of hex`)
}

/** Parses up to 32 bytes of hex, with or without 0x, and pads them with zeros on the left. */
function wordOf(value: unknown, what = 'a slot'): Hex {
  const digits = typeof value === 'string' ? value.toLowerCase().replace(/^0x/, '') : undefined
  if (digits !== undefined && /^[\da-f]{0,64}$/.test(digits)) return `0x${digits.padStart(64, '0')}`
  throw new Fault('chain/malformed', `${what.slice(0, 200)} must be a string of at most 32 bytes of hex`)
}

function hashOf(key: Hex): Hex {
  return toHex(keccak256(fromHex(key)))
}
