/**
 * Builds the hashed keys of the state (entries.ts) without allocating. A result is valid until the next
 * call of the same function.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { FixedCache } from '#store/fixed-cache.ts'
import { HASH_BYTES } from './entries.ts'

const ADDRESS_BYTES = 20
const CONTRACTS_MAX = 1_024

// Shared by all stores, which is safe because an address has the same hash in each.
const contractHashes = new FixedCache({
  keyBytes: ADDRESS_BYTES + 4,
  valueBytes: HASH_BYTES,
  entriesMax: CONTRACTS_MAX,
})
// The zero address must not look like a free entry.
contractHashes.key[ADDRESS_BYTES] = 1
const accountKey = new Uint8Array(HASH_BYTES)
const slotKey = new Uint8Array(2 * HASH_BYTES)

export function transientAccountKey(address: Address): Uint8Array {
  accountKey.set(transientKeccak256(address))
  return accountKey
}

/** Caches the hash of the address, because most reads are of a few contracts. */
export function transientSlotKey(address: Address, slot: Hash32): Uint8Array {
  contractHashes.key.set(address)
  if (!contractHashes.load()) {
    contractHashes.value.set(transientKeccak256(address))
    contractHashes.store()
  }
  slotKey.set(contractHashes.value)
  slotKey.set(transientKeccak256(slot), HASH_BYTES)
  return slotKey
}
