/**
 * Derives addresses: transaction senders, EIP-7702 authorities and created contracts (Yellow Paper §7,
 * appendix F).
 */
import { concatBytes } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { recoverAddress } from '#ethereum/revm/recover.ts'
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { type Authorization, isOpaque, isSystem, type Transaction } from './transaction.ts'
import type { Receipt } from './receipt.ts'
import { effectiveNonce } from './system-types.ts'
import { signingHash, yParityOf } from './transaction-rlp.ts'

/**
 * Half of the curve's order: each signature has two forms, and EIP-2 allows only the one with the lower s.
 */
const S_MAX = 0x7fffffffffffffffffffffffffffffff5d576e7357a4501ddfe92f46681b20a0n

/**
 * Recovers the sender from a transaction's signature. A system transaction, such as an OP stack deposit,
 * carries its sender explicitly.
 *
 * @returns undefined if the signature is invalid under the rules of `fork`, or the transaction's type or
 * layout is unknown
 */
export function recoverSender(transaction: Transaction, fork: Fork = 'homestead'): Address | undefined {
  if (isSystem(transaction)) return isOpaque(transaction) ? undefined : transaction.from
  if (transaction.s > S_MAX && fork !== 'frontier') return undefined
  return recoverAddress(signingHash(transaction), yParityOf(transaction), transaction.r, transaction.s)
}

/**
 * Recovers the account that signed an authorization (EIP-7702), or returns undefined if the signature is
 * invalid.
 */
export function recoverAuthority({
  chainId,
  address,
  nonce,
  yParity,
  r,
  s,
}: Authorization): Address | undefined {
  if (s > S_MAX) return undefined
  const signed = encodeRlp([rlpOf(chainId), address, rlpOf(nonce)])
  return recoverAddress(keccak256(concatBytes(Uint8Array.of(AUTHORIZATION), signed)), yParity, r, s)
}

/** The first byte of a signed authorization, so that it cannot be mistaken for a transaction. */
const AUTHORIZATION = 0x05

/** Computes the address of the contract that a transaction creates, or returns undefined if it is no creation. */
export function contractAddressOf(
  transaction: Transaction,
  sender: Address,
  receipt: Receipt | undefined,
): Address | undefined {
  if (transaction.to !== undefined || isOpaque(transaction)) return undefined
  return createdAddress(sender, effectiveNonce(transaction, receipt?.extra))
}

/** Computes the address of the contract that `creator` deploys with CREATE at `nonce`. */
export function createdAddress(creator: Address, nonce: bigint): Address {
  return keccak256(encodeRlp([creator, rlpOf(nonce)])).subarray(12)
}
