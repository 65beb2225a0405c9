/** Sizes of the state trie, for estimates. */

/**
 * Disk space of the trie for each account or slot. A new trie takes 130 bytes, and approaches this size as blocks
 * split its full pages (docs/reference/benchmarks.md).
 */
export const TRIE_BYTES_PER_LEAF = 175
