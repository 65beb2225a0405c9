/**
 * Fetches trie nodes and code over snap/1, with GetTrieNodes and GetByteCodes (devp2p, caps/snap.md). A node may
 * cut a response short or skip items, so responses are matched by hash, and the rest is requested again.
 */
import type { RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf, rlpStrings } from '#ethereum/chain/codec/rlp-fields.ts'
import { hexPrefix, nibblesOf } from '#ethereum/chain/trie/nibbles.ts'
import type { SnapRequester } from '#ethereum/devp2p/peer.ts'
import type { NodeSource, MissingNode, Received, Side } from './diff-states.ts'

/**
 * The most items in one request. geth stops after 1,024 reads, which include the trie nodes above the
 * requested ones.
 */
const ITEMS_MAX = 512
/** The response size that is requested, which is geth's own limit. */
const RESPONSE_BYTES = rlpOf(2 * 2 ** 20)

/**
 * Creates the source from which diff-states.ts gets trie nodes and code, to compare the states before and
 * after one block. `roots` has the roots of those two states. The source gives up on the remaining items once
 * a response has none of the requested ones.
 */
export function snapNodes(
  sendRequest: SnapRequester,
  roots: Readonly<Record<Side, Uint8Array>>,
  signal: AbortSignal,
): NodeSource {
  /** Requests items in batches, and repeats those that a response has left out in the next batch. */
  async function fetchAll<T extends { readonly hash: Uint8Array }>(
    wanted: readonly T[],
    received: Received,
    request: (batch: readonly T[]) => ReturnType<SnapRequester>,
  ): Promise<void> {
    let next = 0
    let rest: T[] = []
    while (next < wanted.length || rest.length > 0) {
      signal.throwIfAborted()
      const end = next + ITEMS_MAX - rest.length
      const batch = [...rest, ...wanted.slice(next, end)]
      next = end

      await received.add(rlpStrings((await request(batch))[0], 'the items of a response'))
      rest = received.lacking(batch)
      if (rest.length === batch.length) return
    }
  }

  return {
    async nodes(missing, received) {
      const fetchSide = (side: Side) =>
        fetchAll(
          missing.filter((node) => node.side === side),
          received,
          (batch) => sendRequest('nodes', [roots[side], pathSetsOf(batch), RESPONSE_BYTES]),
        )
      await Promise.all([fetchSide('before'), fetchSide('after')])
    },

    codes: (missing, received) =>
      fetchAll(missing, received, (batch) =>
        sendRequest('codes', [batch.map(({ hash }) => hash), RESPONSE_BYTES]),
      ),
  }
}

/**
 * Encodes the paths of trie nodes for GetTrieNodes. Each path set is either one path in the state trie, or an
 * account's hash followed by paths in its storage trie.
 */
function pathSetsOf(nodes: readonly MissingNode[]): RlpItem[] {
  const sets: Uint8Array[][] = []
  for (const { owner, path, depth } of nodes) {
    const compact = hexPrefix(nibblesOf(path, 0, depth), false)
    const last = sets.at(-1)
    if (owner === undefined) sets.push([compact])
    else if (last?.[0] === owner) last.push(compact)
    else sets.push([owner, compact])
  }
  return sets
}
