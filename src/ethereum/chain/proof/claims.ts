/**
 * Claimed state changes: the writes that a node reports for a block. Claims may include writes that change
 * nothing, and they do not contain the previous values. Comparing them with the parent's state yields the
 * block's delta, which is still unproven until it reproduces the state root.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { type AccountDiff, hasNewCode, type SlotDiff } from '#ethereum/chain/delta/state-diff.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, equalBytes, fromHex, type Hex, toHex, trimZeros } from '#base/lib/bytes.ts'
import type { AccountLeaf } from './account-leaf.ts'

/** The values of one account after a block. A field that is undefined keeps its value. */
export interface AccountClaim {
  readonly address: Address
  /** If undefined, the account exists unless it is empty (EIP-161). */
  readonly exists?: boolean | undefined
  /** At most 64 bits. */
  readonly nonce?: bigint | undefined
  readonly balance?: bigint | undefined
  readonly codeHash?: Hash32 | undefined
  /** The account's code. It is needed only if the code hash changes. */
  readonly code?: Uint8Array | undefined
  /** Values of at most 32 bytes, by 32-byte key in lower case. */
  readonly slots: ReadonlyMap<Hex, Uint8Array>
  /** True if the account's earlier storage was removed before `slots` were written. */
  readonly isWiped?: boolean
}

/** The leaves of the parent's tries, by hashed key. */
export interface ParentState {
  account(hash: Hash32): AccountLeaf | undefined
  /** Returns the value without leading zeros, so it is empty if the slot is absent. */
  slot(accountHash: Hash32, hash: Hash32): Uint8Array
  slotHashes(accountHash: Hash32): Iterable<Hash32>
}

const ZERO = new Uint8Array(0)
const NO_CODE_HASH = fromHex(EMPTY_CODE_HASH)

/**
 * Compares a claim with the parent's state, as input for `deltaFromDiffs`. The claim's code is not checked.
 *
 * @throws what `parent` throws
 */
export function diffOfClaim(claim: AccountClaim, parent: ParentState): AccountDiff {
  const { address, code } = claim
  const hash = keccak256(address)
  const before = parent.account(hash)
  const after = accountAfter(claim, before)
  if (after === undefined) return { hash, address, before, after, slots: [] }

  // If the storage was wiped, set all earlier slots to zero first. The claimed slots then overwrite these
  // entries.
  const slots = new Map<string, SlotDiff>()
  for (const old of claim.isWiped ? parent.slotHashes(hash) : [])
    slots.set(wordKey(old), { hash: old, before: parent.slot(hash, old), after: ZERO })
  for (const [text, value] of claim.slots) {
    const key = fromHex(text)
    const slotHash = keccak256(key)
    slots.set(wordKey(slotHash), { hash: slotHash, key, before: parent.slot(hash, slotHash), after: value })
  }

  return { hash, address, before, after, code, slots: [...slots.values()] }
}

/** Returns true if an account is claimed twice, which no delta can express. */
export function hasDuplicates(claims: readonly AccountClaim[]): boolean {
  return new Set(claims.map(({ address }) => toHex(address))).size < claims.length
}

/** Returns true if an account has a new code hash, but not the code that belongs to it. */
export function lacksCode(diff: AccountDiff): boolean {
  const { after, code } = diff
  return after !== undefined && hasNewCode(diff) && !(code && equalBytes(keccak256(code), after.codeHash))
}

function accountAfter(claim: AccountClaim, before: AccountLeaf | undefined): AccountDiff['after'] {
  const nonce = bytesOf(claim.nonce) ?? before?.nonce ?? ZERO
  const balance = bytesOf(claim.balance) ?? before?.balance ?? ZERO
  const codeHash = claim.codeHash ?? before?.codeHash ?? NO_CODE_HASH

  const isEmpty = nonce.length === 0 && balance.length === 0 && equalBytes(codeHash, NO_CODE_HASH)
  return (claim.exists ?? !isEmpty) ? { nonce, balance, codeHash } : undefined
}

function bytesOf(integer: bigint | undefined): Uint8Array | undefined {
  return integer === undefined ? undefined : trimZeros(bigintTo(integer, 32))
}
