/**
 * Estimates the size of a copy of the state. No node reports the size of its state, so the estimate depends
 * on which chain it is.
 */
import { presetNameOf } from '#ethereum/chain/fork/presets.ts'
import { TRIE_BYTES_PER_LEAF } from './trie/limits.ts'

/**
 * Disk space of a downloaded state with its code, for each account or slot
 * (docs/reference/benchmarks.md#scale).
 */
const STATE_BYTES_PER_LEAF = 66
/** Disk space for each account or slot, including its share of the trie. */
export const STORE_BYTES_PER_LEAF = STATE_BYTES_PER_LEAF + TRIE_BYTES_PER_LEAF

/** The approximate number of accounts and slots of each known chain. */
const LEAVES = new Map([['mainnet', 2e9]])

/**
 * Returns the number of accounts and slots, and the bytes of the state, of its trie and of both. All are 0 if they are
 * not known.
 *
 * @param chain a genesis hash, or the name of a public network
 * @param sampledLeaves the number to use for a chain of unknown size
 */
export function estimateStore(chain: string, sampledLeaves = 0) {
  const leaves = LEAVES.get(presetNameOf(chain) ?? chain) ?? sampledLeaves
  const stateBytes = leaves * STATE_BYTES_PER_LEAF
  const trieBytes = leaves * TRIE_BYTES_PER_LEAF
  return { leaves, stateBytes, trieBytes, bytes: stateBytes + trieBytes }
}
