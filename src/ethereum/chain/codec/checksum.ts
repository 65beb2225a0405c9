/** Mixed-case checksum encoding of addresses (EIP-55). */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import type { Address } from '#ethereum/chain/block/block-ref.ts'

/** Formats an address as 0x-prefixed hex with the EIP-55 checksum. */
export function checksumAddress(address: Address): string {
  const digits = toHex(address).slice(2)
  const hash = toHex(keccak256(utf8(digits))).slice(2)
  return `0x${digits
    .split('')
    .map((digit, i) => (Number.parseInt(hash[i] as string, 16) >= 8 ? digit.toUpperCase() : digit))
    .join('')}`
}
