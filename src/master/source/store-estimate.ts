/** Estimates the size of a master's local store. No client reports the size of its state, so it goes by the chain. */
import { presetNameOf } from '#chain/fork/presets.ts'
import { TRIE_BYTES_PER_LEAF } from '#store/trie/limits.ts'

/** Disk space for each account or slot: synced state and code (docs/reference/benchmarks.md#scale), and the trie. */
export const STORE_BYTES_PER_LEAF = 66 + TRIE_BYTES_PER_LEAF

/** Accounts and slots. */
const LEAVES: Readonly<Record<string, number>> = { mainnet: 2e9 }

/** Returns the number of accounts and slots and the store's size in bytes, or undefined if they are not known. */
export function estimateStore(
  genesisHash: string,
): { readonly leaves: number; readonly bytes: number } | undefined {
  const leaves = LEAVES[presetNameOf(genesisHash) ?? '']
  return leaves === undefined ? undefined : { leaves, bytes: leaves * STORE_BYTES_PER_LEAF }
}
