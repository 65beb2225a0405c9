/** Decodes an account from its leaf in the state trie (Yellow Paper §4.1). */
import { decodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpFixed, rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import { Fault } from '#base/lib/fault.ts'

const ACCOUNT_FIELDS = 4

export interface AccountLeaf {
  readonly nonce: Uint8Array
  readonly balance: Uint8Array
  readonly storageRoot: Uint8Array
  readonly codeHash: Uint8Array
}

/**
 * Decodes the RLP list `[nonce, balance, storageRoot, codeHash]`.
 *
 * @throws Fault chain/rlp, chain/malformed
 */
export function accountLeaf(rlp: Uint8Array): AccountLeaf {
  const list = accountFields(decodeRlp(rlp))
  return {
    nonce: rlpBytes(list[0], 'nonce'),
    balance: rlpBytes(list[1], 'balance'),
    storageRoot: rlpFixed(list[2], 32, 'storageRoot'),
    codeHash: rlpFixed(list[3], 32, 'codeHash'),
  }
}

/**
 * Returns the fields of an account, in full or in the slim format of the snap protocol, where an empty
 * storage root or code hash is an empty string.
 *
 * @throws Fault chain/malformed if it has more fields than an Ethereum account
 */
export function accountFields(item: RlpItem | undefined): readonly RlpItem[] {
  const list = rlpList(item, 'an account')
  if (list.length > ACCOUNT_FIELDS)
    throw new Fault(
      'chain/malformed',
      `this chain's accounts are not supported: one has ${list.length} fields, but Drover stores only nonce, balance, storage and code`,
    )
  return list
}
