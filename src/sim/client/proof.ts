/**
 * eth_getProof for the simulated execution client, limited to the fields that Drover and the simulated users
 * read.
 */
import { equalBytes, fromHex, toHex } from '#lib/bytes.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import type { BuiltBlock } from './block-builder.ts'
import { contractAddress } from './genesis.ts'
import { proofPath } from './state-tries.ts'

/**
 * Returns the eth_getProof result at a block as JSON text.
 *
 * @param slots storage keys, each 32 bytes in hex
 */
export function proofText(address: string, slots: readonly string[], { tries }: BuiltBlock): string {
  const { accounts, storage, storageRoot } = tries()
  const who = fromHex(address)
  const isContract = equalBytes(who, contractAddress)
  return JSON.stringify({
    address,
    accountProof: proofPath(who, accounts).map((node) => toHex(node)),
    storageHash: isContract ? toHex(storageRoot) : EMPTY_TRIE_ROOT,
    storageProof: slots.map((key) => ({
      key,
      proof: isContract ? proofPath(fromHex(key), storage).map((node) => toHex(node)) : [],
    })),
  })
}
