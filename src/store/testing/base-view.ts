/**
 * Reads a base store, the cache of state that a replica has fetched on demand, by unhashed addresses and slot
 * keys. It is for tests and checkers.
 */
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { BaseReader } from '#store/base-state/base.ts'
import { transientAccountKey, transientSlotKey } from '#store/base-state/hashed-keys.ts'
import { lookUpAccount, lookUpSlot } from '#store/rows/rows.ts'

/** Wraps a reader, which the caller must still release. */
export function baseView(reader: BaseReader): Omit<StateView, 'blockHash'> {
  return {
    account: (address, out) => lookUpAccount(reader.value(transientAccountKey(address)), out),
    slot: (address, slot, out) => lookUpSlot(reader.value(transientSlotKey(address, slot)), out),
    code: (hash) => reader.code(hash),
  }
}
