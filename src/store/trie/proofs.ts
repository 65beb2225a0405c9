/**
 * Generates Merkle proofs for any block within the state history window. The stored trie has a row for each
 * branch and root of the latest state, with a *reference* to each child: its hash or inline RLP, and its key
 * and value if it is a leaf. A reference at block B is the previous value saved by the first later block that
 * changed it or, if no block did, the one in the current row.
 *
 * Each block saves its previous values together, in its *change set*. In a long history, those of the blocks
 * below `widening.keyed` have been moved to the table `trieHistory`, which is sorted by their position in the
 * trie.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { prove } from '#ethereum/chain/trie/proof.ts'
import { decodeBranch, encodeBranch } from '#ethereum/chain/trie/branch-row.ts'
import { emptyBranch, type Reference } from '#ethereum/chain/trie/reference.ts'
import { ACCOUNTS, isRootKey, positionOf, storageOwner, type TrieReader } from '#ethereum/chain/trie/rows.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assertStored } from '#base/lib/assert.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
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
  /** The block after which the trie is read. */
  readonly number: number
  /** The block to which the trie's current rows belong. */
  readonly head: number
  /** How far the change sets have been moved to `trieHistory`: completely for the blocks below `keyed`. */
  readonly widening: Widening
}

/** Creates a proof generator. `after` reads the rows of the trie after the block to be proven. */
export function proofsOf(after: TrieReader): StateProofs {
  // Cache the rows, because proofs of one trie share their first nodes, and reading a row of an old block is
  // expensive.
  const known = new Map<string, Uint8Array | undefined>()
  const rows: TrieReader = {
    get(key) {
      const text = toHex(key)
      if (!known.has(text)) known.set(text, after.get(key)?.slice())
      return known.get(text)
    },
  }

  return {
    stateRoot: () => trieRootOf(rows, ACCOUNTS),
    account: (address) => prove(rows, ACCOUNTS, keccak256(address)),
    storageRoot: (address) => trieRootOf(rows, storageOwner(keccak256(address))),
    slot: (address, slot) => prove(rows, storageOwner(keccak256(address)), keccak256(slot)),
  }
}

/**
 * Returns the trie rows as they were after block `position.number`.
 *
 * @param pace called for each later block that is searched; it may throw to cancel the read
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

  // A bitmask of the nibbles whose first later change has not been found yet.
  let unresolved = 2 ** latest.length - 1
  const resolve = (nibble: number, before: Uint8Array | undefined): void => {
    found[nibble] = before === undefined || before.length === 0 ? undefined : before
    unresolved &= ~(1 << nibble)
  }

  // The references of blocks below `keyed` have moved to `trieHistory`, where each nibble is looked up separately.
  const { keyed } = position.widening
  for (let nibble = 0; position.number + 1 < keyed && nibble < latest.length; nibble++) {
    pace()
    const probe = historyKey(positionOf(key, nibble), position.number + 1)
    const before = valueBefore(tx, 'trieHistory', probe, {
      ...position,
      head: Math.min(position.head, keyed - 1),
    })
    if (before !== undefined) resolve(nibble, before.slice())
  }

  // Scan the change sets of the remaining blocks in order.
  const firstBlock = Math.max(position.number + 1, keyed)
  for (let block = firstBlock; unresolved !== 0 && block <= position.head; block++) {
    pace()
    const change = findEntry(tx, block, key)
    if (change === undefined) continue

    for (const [nibble, before] of referencesOf(change.entry)) {
      if ((unresolved & (1 << nibble)) === 0) continue
      // An `INLINE` entry contains the previous reference itself, and any other has it in `trieHistory`.
      resolve(nibble, change.kind === INLINE ? before : keyedBefore(tx, positionOf(key, nibble), block))
    }
  }

  return found
}

/**
 * Reads a previous reference from `trieHistory`. This is needed for a block at or above `keyed` if the move
 * of its change set has begun, but is not complete.
 */
function keyedBefore(tx: Reads, position: Uint8Array, block: number): Uint8Array {
  const before = tx.get('trieHistory', historyKey(position, block, KEYED_LEVEL))
  assertStored(before !== undefined, 'a moved reference must have a row in trieHistory')
  return before.slice()
}
