/**
 * Proves a block's *claims*, the state changes that a node reports for it, on a trie that is stored as
 * database rows. prove-claims.ts does the same on the nodes of a witness. The values before the block are
 * that trie's leaves, and applying the changes to it must yield the block's state root.
 */
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import { leafValue, leavesFrom } from '#ethereum/chain/trie/leaves.ts'
import { prefetchPaths } from '#ethereum/chain/trie/prefetch-paths.ts'
import { ACCOUNTS, storageOwner, type TrieReader } from '#ethereum/chain/trie/rows.ts'
import { type StagedTries, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { accountLeaf } from './account-leaf.ts'
import { type AccountClaim, diffOfClaim, hasDuplicates, lacksCode, type ParentState } from './claims.ts'

/**
 * The result of proving claims. `rows` are the trie rows that the block changes. `tooLarge` means that the
 * block wipes too many slots to list them.
 */
export type RowsVerdict =
  | {
      readonly kind: 'proven'
      readonly delta: Delta
      readonly before: ValuesBefore
      readonly rows: StagedTries
    }
  | { readonly kind: 'wrong'; readonly reason: string }
  | { readonly kind: 'tooLarge' }

/**
 * Proves claims on the trie of the block's parent, which it does not change.
 *
 * @param expected.root the block's state root
 * @param expected.slotsMax the most slots that the block may wipe by destroying contracts and creating them again
 * @throws what `trie` throws
 */
export function proveClaimsOnRows(
  claims: readonly AccountClaim[],
  trie: TrieReader,
  { root, slotsMax }: { readonly root: Uint8Array; readonly slotsMax: number },
): RowsVerdict {
  if (hasDuplicates(claims)) return { kind: 'wrong', reason: 'an account is listed twice' }

  // Prefetch all paths concurrently, because reading the leaves would otherwise wait for one database page
  // after another to come from disk.
  if (trie.pageCache !== undefined) prefetchPaths(trie, hashedKeysOf(claims))

  let wipedSlots = 0
  const parent: ParentState = {
    account(hash) {
      const leaf = leafValue(trie, ACCOUNTS, hash)
      return leaf && accountLeaf(leaf.slice())
    },
    slot(account, hash) {
      const leaf = leafValue(trie, storageOwner(account), hash)
      return leaf === undefined ? new Uint8Array(0) : rlpBytes(decodeRlp(leaf.slice()), 'a slot')
    },
    slotHashes(account) {
      const hashes: Uint8Array[] = []
      for (const { key } of leavesFrom(trie, storageOwner(account), new Uint8Array(32))) {
        if (++wipedSlots > slotsMax) break
        hashes.push(key.slice())
      }
      return hashes
    },
  }

  const diffs = claims.map((claim) => diffOfClaim(claim, parent))
  if (wipedSlots > slotsMax) return { kind: 'tooLarge' }
  if (diffs.some(lacksCode)) return { kind: 'wrong', reason: 'new code does not match its hash' }

  const { delta, before } = deltaFromDiffs(diffs)
  const rows = stagedRows(trie)
  const computed = updateStateTrie(rows, delta)
  if (equalBytes(computed, root)) return { kind: 'proven', delta, before, rows: rows.tries }
  return {
    kind: 'wrong',
    reason: `the changes lead to state root ${toHex(computed)}, but the header has ${toHex(root)}`,
  }
}

/** Lists the claimed accounts and their slots in the order of their hashes. */
function hashedKeysOf(claims: readonly AccountClaim[]) {
  const byKey = (a: { key: Uint8Array }, b: { key: Uint8Array }): number => compareBytes(a.key, b.key)
  const accounts = claims.map(({ address, slots }) => ({
    key: keccak256(address),
    slots: [...slots.keys()].map((slot) => ({ key: keccak256(fromHex(slot)) })).sort(byKey),
  }))
  return accounts.sort(byKey)
}
