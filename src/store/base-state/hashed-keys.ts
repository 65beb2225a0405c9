/**
 * Builds the hashed keys of the state (entries.ts) without allocating. A result is valid until the next
 * call of the same function.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { keccak256, transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { HASH_BYTES } from './entries.ts'

const accountKey = new Uint8Array(HASH_BYTES)
const slotKey = new Uint8Array(2 * HASH_BYTES)

/**
 * The hashes of recent addresses, by one byte of the address. Most slots that are read
 * belong to a few contracts.
 */
const owners: ({ readonly address: Address; readonly hash: Hash32 } | undefined)[] = new Array(256).fill(
  undefined,
)

/** Returns the hash of an address. */
export function transientAccountKey(address: Address): Uint8Array {
  accountKey.set(transientKeccak256(address))
  return accountKey
}

/** Returns the hash of an address, followed by the hash of a slot. */
export function transientSlotKey(address: Address, slot: Hash32): Uint8Array {
  slotKey.set(ownerHash(address))
  slotKey.set(transientKeccak256(slot), HASH_BYTES)
  return slotKey
}

function ownerHash(address: Address): Hash32 {
  const index = (address[10] as number) ^ (address[19] as number)
  const known = owners[index]
  if (known !== undefined && equalBytes(known.address, address)) return known.hash

  const hash = keccak256(address)
  owners[index] = { address: new Uint8Array(address), hash }
  return hash
}
