/**
 * Builds the hashed keys of the state (entries.ts) without allocating. A result is valid until the next
 * call of the same function.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { HASH_BYTES } from './entries.ts'

const accountKey = new Uint8Array(HASH_BYTES)
const slotKey = new Uint8Array(2 * HASH_BYTES)

/** Returns the hash of an address. */
export function transientAccountKey(address: Address): Uint8Array {
  accountKey.set(transientKeccak256(address))
  return accountKey
}

/** Returns the hash of an address, followed by the hash of a slot. */
export function transientSlotKey(address: Address, slot: Hash32): Uint8Array {
  slotKey.set(transientKeccak256(address))
  slotKey.set(transientKeccak256(slot), HASH_BYTES)
  return slotKey
}
