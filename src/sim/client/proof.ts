/** The result of eth_getProof at a block, as JSON text with the fields that Drover and simulated users read. */
import { equalBytes, fromHex, toHex } from '#lib/bytes.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import type { BuiltBlock } from './block-builder.ts'
import { notebook } from './genesis.ts'
import { wayTo } from './state-tries.ts'

/** @param slots 32 bytes in hex each */
export function proofText(address: string, slots: readonly string[], { tries }: BuiltBlock): string {
  const { accounts, storage, storageRoot } = tries()
  const who = fromHex(address)
  const isContract = equalBytes(who, notebook)
  return JSON.stringify({
    address,
    accountProof: wayTo(who, accounts).map((node) => toHex(node)),
    storageHash: isContract ? toHex(storageRoot) : EMPTY_TRIE_ROOT,
    storageProof: slots.map((key) => ({
      key,
      proof: isContract ? wayTo(fromHex(key), storage).map((node) => toHex(node)) : [],
    })),
  })
}
