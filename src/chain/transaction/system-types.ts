/** The transaction types of all rule sets beside Ethereum's. */
import { STATE_SYNC } from '#chain/bor/state-sync.ts'
import { DEPOSIT } from '#chain/op-stack/deposit.ts'
import type { Receipt } from './receipt.ts'
import type { SystemType } from './system-type.ts'
import type { Transaction } from './transaction.ts'

/** @param type a type, or the first byte of a transaction */
export function systemTypeOf(type: number): SystemType | undefined {
  return type === DEPOSIT.type ? DEPOSIT : type === STATE_SYNC.type ? STATE_SYNC : undefined
}

/** The nonce that JSON-RPC shows, and from which the address of a created contract follows. */
export function effectiveNonce({ type, nonce }: Transaction, extra: Receipt['extra']): bigint {
  return (extra && systemTypeOf(type)?.nonceIn?.(extra)) ?? nonce
}
