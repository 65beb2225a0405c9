/** Converts the EVM's state changes for a block into a canonical delta, as defined in `docs/feed.md` §3. */
import type { Address } from '#chain/block/block-ref.ts'
import { type AccountPart, type Allocate, makeDelta } from '#chain/delta/delta-builder.ts'
import type { Delta, SlotChange } from '#chain/delta/delta.ts'
import { isActive, type Rules } from '#chain/fork/rules.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'
import type { BlockChange, BlockChanges } from '#wasm/evm-values.ts'

/**
 * Builds a block's delta from the changes of an EVM session.
 *
 * @param view the parent state
 */
export function deltaFrom(changes: BlockChanges, view: StateView, rules: Rules, allocate?: Allocate): Delta {
  const accounts: AccountPart[] = []
  const slots: SlotChange[] = []
  const cleared: Address[] = []
  for (const change of changes.accounts) {
    const { address } = change
    if (change.changed || removesEmpty(change, view))
      accounts.push({ address, after: change.exists ? change : undefined })
    // A wiped account with no storage to clear had only zeros, so all its listed slots have changed.
    if (clears(change, view, rules)) cleared.push(address)
    for (const { key, value } of change.slots) slots.push({ address, key, value })
  }
  return makeDelta({ accounts, slots, cleared, codes: changes.codes }, allocate)
}

/**
 * An existing empty account is removed when it is touched (EIP-161). The EVM sees it as absent both before
 * and after.
 */
function removesEmpty(change: BlockChange, view: StateView): boolean {
  return change.wiped && !change.exists && exists(change.address, view)
}

/**
 * From Cancun on a contract's storage is never cleared (EIP-6780). That leaves an account without nonce and code,
 * which can have storage only from the genesis.
 */
function clears({ address, wiped, existed }: BlockChange, view: StateView, rules: Rules): boolean {
  if (!wiped || !(existed || exists(address, view))) return false
  return view.hasStorage?.(address) ?? !isActive(rules, 'cancun')
}

function exists(address: Address, view: StateView): boolean {
  return view.account(address, new Uint8Array(ACCOUNT_BYTES)) === Lookup.found
}
