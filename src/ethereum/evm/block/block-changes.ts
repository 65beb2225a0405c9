/** Converts the EVM's state changes for a block into a canonical delta, as defined in `docs/internals/feed.md` §3. */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { type HashedSlot, hashKeys, makeHashedDelta } from '#ethereum/chain/delta/delta-builder.ts'
import type { Delta, SlotChange, StateChanges } from '#ethereum/chain/delta/delta.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import type { BlockChange, BlockChanges } from '#ethereum/revm/evm-values.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import type { Failure } from './system-calls.ts'

const ZERO = new Uint8Array(32)

/**
 * Builds a block's delta from its net changes.
 *
 * `changes.cleared` has every account whose storage was removed, but a delta's `cleared` may have only
 * accounts that no longer exist. For an account that was destroyed and created again, the delta instead lists
 * each slot that differs. Returns a failure if the view cannot list that account's old slots.
 *
 * @param view the parent state
 */
export function deltaFrom(changes: StateChanges, view: StateView): Delta | Failure {
  const hashed = hashKeys(changes)
  if (hashed.cleared.length === 0) return makeHashedDelta(hashed)

  const deleted = new Set(hashed.accounts.filter(({ after }) => !after).map(({ hash }) => wordKey(hash)))
  const recreated = hashed.cleared.filter(({ hash }) => !deleted.has(wordKey(hash)))
  const byAccount = Map.groupBy(hashed.slots, ({ accountHash }) => wordKey(accountHash))
  const before = new Uint8Array(32)

  for (const { hash: accountHash, address: known } of recreated) {
    const address = known as Address
    const oldKeys = view.slotKeys?.(address)
    if (oldKeys === undefined)
      return { reason: `${toHex(address)} is destroyed and created again, which requires all of its storage` }

    // Zero all old slots, then add the new values. Omit the slots that end up unchanged.
    const slots = new Map<string, HashedSlot>()
    for (const { hash, key } of oldKeys)
      slots.set(wordKey(hash), { accountHash, hash, address, key, value: ZERO })
    for (const slot of byAccount.get(wordKey(accountHash)) ?? []) {
      view.slot(address, slot.key as Uint8Array, before)
      if (equalBytes(before, slot.value)) slots.delete(wordKey(slot.hash))
      else slots.set(wordKey(slot.hash), slot)
    }
    byAccount.set(wordKey(accountHash), [...slots.values()])
  }

  const cleared = hashed.cleared.filter(({ hash }) => deleted.has(wordKey(hash)))
  return makeHashedDelta({ ...hashed, slots: [...byAccount.values()].flat(), cleared })
}

/**
 * Returns the net changes of an EVM session, which is all that ran between `evm.begin` and `evm.finish`. For
 * an account in `cleared`, they list all non-zero slots.
 *
 * @param view the state before the session
 */
export function changesFrom(changes: BlockChanges, view: StateView, rules: Rules): StateChanges {
  const accounts: StateChanges['accounts'][number][] = []
  const slots: SlotChange[] = []
  const cleared: Address[] = []

  for (const change of changes.accounts) {
    const { address } = change
    if (change.changed || removesEmpty(change, view))
      accounts.push({ address, after: change.exists ? change : undefined })
    // `wiped` means that one of the block's transactions deleted the account. If it had no storage, it does
    // not count as cleared. Its listed slots are still all changes, because each was zero before.
    if (clears(change, view, rules)) cleared.push(address)
    for (const { key, value } of change.slots) slots.push({ address, key, value })
  }

  return { accounts, slots, cleared, codes: changes.codes }
}

/**
 * Reports whether the change removes an existing empty account by touching it (EIP-161). `change.changed`
 * does not show this, because the EVM sees such an account as absent both before and after.
 */
function removesEmpty(change: BlockChange, view: StateView): boolean {
  return change.wiped && !change.exists && exists(change.address, view)
}

/**
 * Reports whether the change destroys an account that has storage. If the view does not know, storage is
 * assumed before Cancun, because clearing empty storage is harmless. From Cancun on none is assumed, because
 * only an account without nonce and code can then be deleted (EIP-6780).
 */
function clears({ address, wiped, existed }: BlockChange, view: StateView, rules: Rules): boolean {
  if (!wiped || !(existed || exists(address, view))) return false
  return view.hasStorage?.(address) ?? !isActive(rules, 'cancun')
}

function exists(address: Address, view: StateView): boolean {
  return view.account(address, new Uint8Array(ACCOUNT_BYTES)) === Lookup.found
}
