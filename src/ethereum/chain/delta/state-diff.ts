/**
 * Builds a block's delta from the values of its keys before and after it. All change sources that do not
 * execute the block use this, so that they apply the same definition of a delta (`docs/internals/feed.md`
 * §3).
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { AccountLeaf } from '#ethereum/chain/proof/account-leaf.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes, sortedBy, toHex, trimZeros } from '#base/lib/bytes.ts'
import { accountFieldColumns, byHash, column, makeHashedDelta } from './delta-builder.ts'
import type { Code, Delta, ValuesBefore } from './delta.ts'

/** An account that may have changed. Integers are big-endian, with or without leading zeros. */
export interface AccountDiff {
  readonly hash: Hash32
  readonly address?: Address | undefined
  /** Undefined where the account does not exist. */
  readonly before: AccountLeaf | undefined
  readonly after: Omit<AccountLeaf, 'storageRoot'> | undefined
  /** The account's code after the block. Required if {@link hasNewCode} returns true. */
  readonly code?: Uint8Array | undefined
  /** Ignored if the account does not exist after the block. */
  readonly slots: readonly SlotDiff[]
}

export interface SlotDiff {
  readonly hash: Hash32
  readonly key?: Hash32 | undefined
  readonly before: Uint8Array
  readonly after: Uint8Array
}

/** Builds a delta and the values that it replaces. Keys may be in any order, and unchanged ones are dropped. */
export function deltaFromDiffs(diffs: readonly AccountDiff[]): {
  readonly delta: Delta
  readonly before: ValuesBefore
} {
  const sorted = sortedBy(diffs, byHash)
  const accounts = sorted.filter(isChanged)
  const slots = sorted.flatMap(({ hash: accountHash, address, after: account, slots: own }) =>
    sortedBy(account === undefined ? [] : own, byHash)
      .filter(({ before, after }) => !isSameInteger(before, after))
      .map(({ hash, key, before, after }) => ({ accountHash, hash, address, key, before, value: after })),
  )
  const cleared = accounts.filter(
    ({ before, after }) => before && !after && toHex(before.storageRoot) !== EMPTY_TRIE_ROOT,
  )

  return {
    delta: makeHashedDelta({ accounts, slots, cleared, codes: accounts.filter(hasNewCode).map(newCode) }),
    before: {
      ...accountFieldColumns(accounts.map(({ before }) => before)),
      slotValues: column(slots, 32, ({ before }) => before),
    },
  }
}

/** Returns whether an account has code after the block that it did not have before. */
export function hasNewCode({ before, after }: Pick<AccountDiff, 'before' | 'after'>): boolean {
  if (after === undefined || (before !== undefined && equalBytes(before.codeHash, after.codeHash)))
    return false
  return toHex(after.codeHash) !== EMPTY_CODE_HASH
}

function newCode({ after, code }: AccountDiff): Code {
  assert(after !== undefined && code !== undefined, 'account with a new code hash must come with its code')
  // Copy the hash, because a view would keep the trie nodes around it for as long as the delta.
  return { hash: after.codeHash.slice(), code }
}

function isChanged({ before, after }: AccountDiff): boolean {
  if (before === undefined || after === undefined) return before !== after
  return !(
    isSameInteger(before.nonce, after.nonce) &&
    isSameInteger(before.balance, after.balance) &&
    equalBytes(before.codeHash, after.codeHash)
  )
}

function isSameInteger(a: Uint8Array, b: Uint8Array): boolean {
  return equalBytes(trimZeros(a), trimZeros(b))
}
