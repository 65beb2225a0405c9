/** Reads nodes of a store's trie for a master that heals a gap (master/gaps/healer.ts). */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { prove } from '#ethereum/chain/trie/proof.ts'
import { ACCOUNTS, storageOwner, type TrieReader } from '#ethereum/chain/trie/rows.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { splitKey } from '#store/base-state/entries.ts'
import type { StoreView } from '#store/store-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

/** The maximum number of trie nodes in one request, which keeps the read short. */
export const TRIE_NODES_MAX = 256

export interface TrieNodesRequest {
  readonly block: BlockRef
  /**
   * One row for each wanted trie node: the key is a hashed key whose path passes through it, and the value is
   * its hash.
   */
  readonly wanted: readonly Row[]
  /** The number of the feed's head, if the trie is to be taken for the feed's state. */
  readonly feedHead?: number | undefined
}

export interface TrieNodes {
  /** The root of the store's trie after the block. Within a gap, this is not the state root of any block. */
  readonly root: Uint8Array
  readonly nodes: readonly Uint8Array[]
  /**
   * The store's head. If it is above the requested block, the store may have applied frames that the feed has
   * lost.
   */
  readonly head: number
  /**
   * Whether the requested block is within a gap in this store. The field is absent in a replica's response.
   */
  readonly isInGap?: boolean | undefined
}

/** Returns the root and the requested nodes of the trie after a block, or the reason why it cannot. */
export function readTrieNodes(
  storeView: StoreView,
  { block, wanted }: TrieNodesRequest,
): TrieNodes | { readonly reason: string } {
  const isAtBlock = storeView.hashAt(block.number) === block.hash
  if (!isAtBlock || storeView.catchingUpTo !== undefined)
    return { reason: `the store has not applied block ${describeBlock(block)}` }

  const rows = storeView.trieRows(block.number)
  if (rows === undefined) return { reason: `the store has no trie for block ${block.number}` }

  // Check the root against the header. Within a gap that is impossible, so only require a trie that is not
  // empty.
  const root = trieRootOf(rows, ACCOUNTS)
  const isInGap = storeView.isInGap(block.number)
  const isPlausible = isInGap
    ? toHex(root) !== EMPTY_TRIE_ROOT
    : equalBytes(root, (storeView.header(block.number) as Header).stateRoot)
  if (!isPlausible) return { reason: "the store's trie has the wrong root" }

  return { root, nodes: findNodes(rows, wanted), head: storeView.heads.head.number, isInGap }
}

/** Returns those of the wanted nodes that a trie has. */
function findNodes(rows: TrieReader, wanted: TrieNodesRequest['wanted']): Uint8Array[] {
  return wanted.slice(0, TRIE_NODES_MAX).flatMap(({ key, value: hash }) => {
    const { account, slot } = splitKey(key)
    const path = slot.length > 0 ? prove(rows, storageOwner(account), slot) : prove(rows, ACCOUNTS, account)
    return path.findLast((node) => equalBytes(keccak256(node), hash)) ?? []
  })
}
