/** The registry of system transaction types that non-Ethereum chains add. */
import { STATE_SYNC } from '#ethereum/chain/bor/state-sync.ts'
import { DEPOSIT } from '#ethereum/chain/op-stack/deposit.ts'
import type { Receipt } from './receipt.ts'
import type { SystemType } from './system-type.ts'
import { isSystem, type Transaction } from './transaction.ts'

/**
 * Looks up a system transaction type, or returns undefined for any other type.
 *
 * @param type a type number, or the first byte of an encoded transaction
 */
export function systemTypeOf(type: number): SystemType | undefined {
  if (type === DEPOSIT.type) return DEPOSIT
  if (type === STATE_SYNC.type) return STATE_SYNC
  return undefined
}

/**
 * Returns whether Drover can read a recipient, value and input from a transaction's bytes. If so, the
 * transaction's hash is the hash of those bytes. For any other transaction, the chain's rules define the
 * hash.
 */
export function hasMessage(transaction: Transaction): boolean {
  return !isSystem(transaction) || systemTypeOf(transaction.type)?.fromJson !== undefined
}

/**
 * Returns the nonce that JSON-RPC reports and that determines a created contract's address. For an OP stack
 * deposit it comes from the receipt.
 */
export function effectiveNonce({ type, nonce }: Transaction, extra: Receipt['extra']): bigint {
  return (extra && systemTypeOf(type)?.nonceIn?.(extra)) ?? nonce
}
