/**
 * Reads the fields of a genesis and of its accounts in all notations that geth accepts, which are more than those
 * of JSON-RPC (geth's common/math and common/hexutil).
 */
import type { Field, JsonDocument } from '#ethereum/chain/codec/json-document.ts'
import { foldKey, jsonBigint, jsonBytes, jsonFixed } from '#ethereum/chain/codec/json-fields.ts'
import { Fault } from '#base/lib/fault.ts'

/** The fields of one object. An absent field reads as undefined; an invalid one throws Fault chain/malformed. */
export class GenesisFields {
  readonly #document: JsonDocument
  readonly #fields: ReadonlyMap<string, Field>
  readonly #prefix: string

  /** @param path the object's path in the genesis, or '' for the genesis itself */
  constructor(document: JsonDocument, object: Field, path: string) {
    this.#document = document
    this.#fields = document.struct(object, path || 'the genesis')
    this.#prefix = path && `${path}.`
  }

  field(key: string): Field | undefined {
    return this.#fields.get(foldKey(key))
  }

  value(key: string): unknown {
    const field = this.field(key)
    return field && this.#document.value(field, this.#prefix + key)
  }

  /** Reads a JSON number, or a hex or decimal string that may be empty or have a plus sign and leading zeros. */
  quantity(key: string, bits: 53 | 64 | 256): bigint | undefined {
    const value = this.value(key)
    if (value === undefined) return undefined

    const plain =
      typeof value === 'string' ? value.replace(/^(0x)?\+?0*(?=[\da-f])/i, '$1').toLowerCase() || 0 : value
    const quantity = jsonBigint(plain, this.#prefix + key)
    if (quantity >> BigInt(bits) === 0n) return quantity
    throw new Fault('chain/malformed', `${this.#prefix}${key} must be below 2^${bits}`)
  }

  /** Reads hex data, of exactly `length` bytes if that is given. */
  bytes(key: string, length?: number): Uint8Array | undefined {
    const value = this.value(key)
    if (value === undefined) return undefined

    const hex = typeof value === 'string' ? value.replace(/^0X|^$/, '0x') : value
    const what = this.#prefix + key
    return length === undefined ? jsonBytes(hex, what) : jsonFixed(hex, length, what)
  }
}
