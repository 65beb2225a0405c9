/**
 * Generates Merkle proofs for any block within the state history window. A trie reference at block B is the
 * previous value saved by the first later block that changed it or, if no block did, the value in the current
 * rows. Previous values are in the blocks' change sets, or in `trieHistory` for old blocks of a long history.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import type { StateView } from '#chain/state-view.ts'
import { prove, type TrieAt } from '#chain/trie/proof.ts'
import { decodeBranch, encodeBranch } from '#chain/trie/branch-row.ts'
import { type Branch, emptyBranch, type Reference } from '#chain/trie/reference.ts'
import {
  ACCOUNTS,
  branchKey,
  isRootKey,
  type Owner,
  positionOf,
  rootKey,
  storageOwner,
  type TrieReader,
} from '#chain/trie/rows.ts'
import { accountLeaf, slotLeaf } from '#chain/trie/state-trie.ts'
import { readBranch, rootHash, trieRootOf } from '#chain/trie/update.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { assert } from '#lib/assert.ts'
import { toHex } from '#lib/bytes.ts'
import { type Pace, unpaced } from '#lib/pace.ts'
import type { ReadTx } from '#io/storage/key-value.ts'
import { historyKey, valueBefore, type Widening } from '#store/history/segments.ts'
import { KEYED_LEVEL, trieReader } from './block-trie.ts'
import { findEntry, referencesOf, INLINE } from './change-sets.ts'

export interface StateProofs {
  stateRoot(): Uint8Array
  /** RLP of the nodes from the root down to the account, or to the node that proves its absence. */
  account(address: Address): Uint8Array[]
  /** Returns the account's 32-byte storage root, which is the empty trie's root if it has no storage. */
  storageRoot(address: Address): Uint8Array
  slot(address: Address, slot: Hash32): Uint8Array[]
}

type Reads = Pick<ReadTx, 'get' | 'seek'>

interface TriePosition {
  readonly number: number
  /** The last block whose changes are in the tables. */
  readonly head: number
  readonly widening: Widening
}

/**
 * Creates the proof generator for one block.
 *
 * @param rows the trie rows after the block
 * @param view the state after the block
 */
export function proofsOf(rows: TrieReader, view: StateView): StateProofs {
  const storageRoot = (address: Address): Uint8Array => trieRootOf(rows, storageOwner(address))
  const rootOf = (owner: Owner): Reference | undefined => rows.get(rootKey(owner))?.slice()
  // Proofs of one trie share their first nodes.
  const known = new Map<string, Branch>()
  const branchOf = (owner: Owner, path: Uint8Array, depth: number): Branch => {
    const text = toHex(branchKey(owner, path, depth))
    const branch = known.get(text) ?? readBranch(rows, owner, path, depth)
    known.set(text, branch)
    return branch
  }
  const accounts: TrieAt = {
    root: () => rootOf(ACCOUNTS),
    branch: (path, depth) => branchOf(ACCOUNTS, path, depth),
    valueOf(address) {
      const value = accountLeaf(view, address, storageRoot)
      assert(value !== undefined, 'every account leaf must have an account in the flat state')
      return value
    },
  }
  return {
    stateRoot: () => rootHash(accounts.root()),
    account: (address) => prove(accounts, keccak256(address)),
    storageRoot,
    slot(address, slot) {
      const owner = storageOwner(address)
      const storage: TrieAt = {
        root: () => rootOf(owner),
        branch: (path, depth) => branchOf(owner, path, depth),
        valueOf(key) {
          const word = new Uint8Array(32)
          view.slot(address, key, word)
          const value = slotLeaf(word)
          assert(value !== undefined, 'every storage leaf must have a slot in the flat state')
          return value
        },
      }
      return prove(storage, keccak256(slot))
    },
  }
}

/**
 * Returns the trie rows as they were after block `position.number`.
 *
 * @param pace called for each later block that is searched
 */
export function trieAt(tx: Reads, position: TriePosition, pace: Pace = unpaced): TrieReader {
  if (position.number === position.head) return trieReader(tx)
  return {
    get(key) {
      const row = tx.get('trie', key)
      if (isRootKey(key)) {
        const [root] = referencesAt(tx, key, { latest: [row?.slice()], position, pace })
        return root
      }
      const latest = row === undefined ? emptyBranch() : decodeBranch(row)
      const branch = referencesAt(tx, key, { latest, position, pace })
      return branch.every((child) => child === undefined) ? undefined : encodeBranch(branch)
    },
  }
}

/**
 * Resolves the references of a trie row at `position`: each has the value from before its first later change,
 * or its latest value if it has not changed.
 */
function referencesAt(
  tx: Reads,
  key: Uint8Array,
  {
    latest,
    position,
    pace,
  }: { readonly latest: (Reference | undefined)[]; readonly position: TriePosition; readonly pace: Pace },
): (Reference | undefined)[] {
  const found = latest.slice()
  let open = 2 ** latest.length - 1
  const settle = (nibble: number, before: Uint8Array | undefined): void => {
    found[nibble] = before === undefined || before.length === 0 ? undefined : before
    open &= ~(1 << nibble)
  }
  const { keyed } = position.widening
  for (let nibble = 0; position.number + 1 < keyed && nibble < latest.length; nibble++) {
    pace()
    const probe = historyKey(positionOf(key, nibble), position.number + 1)
    const before = valueBefore(tx, 'trieHistory', probe, {
      ...position,
      head: Math.min(position.head, keyed - 1),
    })
    if (before !== undefined) settle(nibble, before.slice())
  }
  for (let block = Math.max(position.number + 1, keyed); open !== 0 && block <= position.head; block++) {
    pace()
    const change = findEntry(tx, block, key)
    if (change === undefined) continue
    for (const [nibble, before] of referencesOf(change.entry)) {
      if ((open & (1 << nibble)) === 0) continue
      settle(nibble, change.kind === INLINE ? before : keyedBefore(tx, positionOf(key, nibble), block))
    }
  }
  return found
}

/**
 * Reads a previous reference from `trieHistory`, for a block that has moved there although `keyed` has not
 * passed it yet.
 */
function keyedBefore(tx: Reads, position: Uint8Array, block: number): Uint8Array {
  const before = tx.get('trieHistory', historyKey(position, block, KEYED_LEVEL))
  assert(before !== undefined, 'a moved reference must have a row in trieHistory')
  return before.slice()
}
