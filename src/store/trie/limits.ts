/** Sizes of the state trie, for estimates. */

/** Disk space of the trie for each account or slot, right after the build (docs/proof.md). */
export const TRIE_BYTES_PER_LEAF = 115
