/** Loads the trie rows that a delta will change into the page cache, ahead of the writer that applies it. */
import type { Delta } from '#chain/delta/delta.ts'
import { groupByAccount, stagedRows, updateHashedState } from '#chain/trie/state-trie.ts'
import type { Snapshot } from '#store/snapshot.ts'

/**
 * Applies a part of a delta to the head's trie in memory, and discards the result. That reads the same rows as the
 * writer will, including the siblings of removed leaves.
 */
export function prefetchTrie(
  snapshot: Snapshot,
  { delta, part, parts }: { readonly delta: Delta; readonly part: number; readonly parts: number },
): void {
  const rows = snapshot.trieRows()
  if (rows === undefined) return
  // By the last byte of the hash, so that each part is spread over the trie and stays ahead of the writer.
  const isOwn = ({ key }: { readonly key: Uint8Array }): boolean => (key[31] as number) % parts === part
  const changes = groupByAccount(delta)
    .map((account) => ({ ...account, slots: account.slots.filter(isOwn) }))
    .filter((account) => account.slots.length > 0 || isOwn(account))
  updateHashedState(stagedRows(rows), changes)
}
