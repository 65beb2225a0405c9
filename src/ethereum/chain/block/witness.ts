/**
 * Execution witnesses: the part of the parent state that a block reads, as `debug_executionWitness` returns
 * it. A witness is self-verifying, because trie nodes and code are looked up by hash and headers by their
 * parent hashes.
 */
import { jsonBytes, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'

export interface Witness {
  /** RLP-encoded nodes of the account trie and the storage tries, in any order. */
  readonly state: readonly Uint8Array[]
  readonly codes: readonly Uint8Array[]
  /** RLP of the parent's header, and of older ones that BLOCKHASH reads. */
  readonly headers: readonly Uint8Array[]
}

/**
 * Decodes the result of `debug_executionWitness`.
 *
 * @throws Fault chain/malformed, chain/header-mismatch
 */
export function witnessFromJson(value: unknown): Witness {
  const json = jsonObject(value, 'a witness')
  const list = (name: string): readonly unknown[] => jsonList(json[name], name)
  return {
    state: list('state').map((node) => jsonBytes(node, 'state')),
    codes: list('codes').map((code) => jsonBytes(code, 'codes')),
    // geth returns headers as JSON objects, other execution clients as RLP.
    headers: list('headers').map((header) =>
      typeof header === 'string' ? jsonBytes(header, 'headers') : headerFromJson(header).rlp,
    ),
  }
}
