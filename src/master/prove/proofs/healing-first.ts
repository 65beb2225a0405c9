/**
 * Makes a master heal a gap, if it can, before it executes the gap's blocks on a replica's state. Healing ends at a
 * proven state root, whereas execution checks none, so that every replica must then recompute its root.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import type { TrieNodes, TrieNodesRequest } from '#store/trie/read-nodes.ts'

/**
 * Reads trie nodes from a replica. Resolves with undefined if none has a trie.
 *
 * @throws Fault master/no-replica if one that may have a trie is not ready
 */
export type ReadReplicaTrie = (request: TrieNodesRequest) => Promise<TrieNodes | undefined>

export class HealingFirst {
  readonly #readReplicaTrie: ReadReplicaTrie | undefined
  /** The block before the gap that was last left to healing. */
  #gap: { readonly after: BlockHash; hasFailed: boolean } | undefined

  constructor(readReplicaTrie: ReadReplicaTrie | undefined) {
    this.#readReplicaTrie = readReplicaTrie
  }

  /** Returns whether the gap after this block is left to healing, which needs a replica's trie at that block. */
  async takes(after: BlockRef): Promise<boolean> {
    if (this.#gap?.after === after.hash) return !this.#gap.hasFailed

    try {
      if ((await this.#readReplicaTrie?.({ block: after, wanted: [] })) === undefined) return false
    } catch (error) {
      if (error instanceof Fault) return false
      throw error
    }
    this.#gap = { after: after.hash, hasFailed: false }
    return true
  }

  /** Records that the gap after this block cannot be healed. Returns true if its execution has yet to be tried. */
  giveUp(after: BlockRef): boolean {
    if (this.#gap?.after !== after.hash || this.#gap.hasFailed) return false
    this.#gap.hasFailed = true
    return true
  }
}
