/**
 * The parent state that a block reads, as `debug_executionWitness` returns it. A witness is self-verifying:
 * nodes and codes are found by their hashes, headers by the parent links from the block.
 */
import { jsonBytes, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { headerFromJson } from '#chain/header/header-json.ts'

export interface Witness {
  /** RLP of trie nodes, of the accounts and of all storages, in any order. */
  readonly state: readonly Uint8Array[]
  readonly codes: readonly Uint8Array[]
  /** RLP of the parent's header, and of older ones that BLOCKHASH reads. */
  readonly headers: readonly Uint8Array[]
}

/** @throws Fault chain/malformed, chain/header-mismatch */
export function witnessFromJson(value: unknown): Witness {
  const json = jsonObject(value, 'a witness')
  const list = (name: string): readonly unknown[] => jsonList(json[name], name)
  return {
    state: list('state').map((node) => jsonBytes(node, 'state')),
    codes: list('codes').map((code) => jsonBytes(code, 'codes')),
    // geth gives objects, other clients RLP.
    headers: list('headers').map((header) =>
      typeof header === 'string' ? jsonBytes(header, 'headers') : headerFromJson(header).rlp,
    ),
  }
}
