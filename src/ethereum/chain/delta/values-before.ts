/** Reads the values that a delta replaces. */
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { assert } from '#base/lib/assert.ts'
import type { Delta, ValuesBefore } from './delta.ts'

/**
 * Reads the previous value of every account and slot that a delta changes. It reads by address and slot key
 * if the delta has those (`preimages`), and otherwise by their hashes.
 *
 * @param view the state before the delta; none of the delta's keys may be missing from it
 */
export function valuesBefore(
  delta: Delta,
  view: Pick<StateView, 'account' | 'slot' | 'byHash'>,
): ValuesBefore {
  const { accounts, slots, preimages } = delta
  const reads = preimages ? view : view.byHash
  assert(reads !== undefined, 'parent state must be readable by hash if the delta has no preimages')
  const { addresses, slotAddresses, slotKeys } = preimages ?? {
    addresses: accounts.hashes,
    slotAddresses: slots.accountHashes,
    slotKeys: slots.hashes,
  }
  const width = preimages ? 20 : 32

  const before = {
    exists: new Uint8Array(accounts.count),
    nonces: new Uint8Array(8 * accounts.count),
    balances: new Uint8Array(32 * accounts.count),
    codeHashes: new Uint8Array(32 * accounts.count),
    slotValues: new Uint8Array(32 * slots.count),
  }

  const record = new Uint8Array(ACCOUNT_BYTES)
  for (let i = 0; i < accounts.count; i++) {
    const found = reads.account(addresses.subarray(width * i, width * (i + 1)), record)
    assert(found !== Lookup.missing, 'parent state must contain every account that the block changes')
    if (found === Lookup.absent) continue

    before.exists[i] = 1
    before.nonces.set(record.subarray(0, 8), 8 * i)
    before.balances.set(record.subarray(8, 40), 32 * i)
    before.codeHashes.set(record.subarray(40), 32 * i)
  }

  for (let i = 0; i < slots.count; i++) {
    const address = slotAddresses.subarray(width * i, width * (i + 1))
    const key = slotKeys.subarray(32 * i, 32 * i + 32)
    const found = reads.slot(address, key, before.slotValues.subarray(32 * i, 32 * i + 32))
    assert(found !== Lookup.missing, 'parent state must contain every slot that the block changes')
  }

  return before
}
