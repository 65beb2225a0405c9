/**
 * Reference model of the state after a block: balances, nonces and the test contract's storage. It is
 * computed from the transactions with plain arithmetic and no production code. Only the gas used comes from
 * the receipts.
 */
import { toHex } from '#base/lib/bytes.ts'
import { CONTRACT_CODE, FUNDS_WEI, sender, SENDERS } from './genesis.ts'

export interface Model {
  readonly balances: ReadonlyMap<string, bigint>
  readonly nonces: ReadonlyMap<string, number>
  /** Storage of the test contract, by slot number. */
  readonly slots: ReadonlyMap<number, bigint>
  /** Code of the test contract. Undefined while a fork has deleted it. */
  readonly code: Uint8Array | undefined
}

/** The intended effect of one transaction: a transfer, or a storage write (`note`). */
export type TransactionSpec =
  | { readonly kind: 'transfer'; readonly from: Uint8Array; readonly to: Uint8Array; readonly wei: bigint }
  | { readonly kind: 'note'; readonly from: Uint8Array; readonly slot: number; readonly value: bigint }

export interface BlockEffects {
  readonly transactions: readonly { readonly spec: TransactionSpec; readonly gasUsed: bigint }[]
  readonly gasPrice: bigint
  readonly baseFee: bigint
  readonly beneficiary: Uint8Array
  readonly credits: readonly { readonly address: Uint8Array; readonly wei: bigint }[]
}

export function genesisModel(): Model {
  return {
    balances: new Map(Array.from({ length: SENDERS }, (_, i) => [toHex(sender(i)), FUNDS_WEI])),
    nonces: new Map(),
    slots: new Map(),
    code: CONTRACT_CODE,
  }
}

export function nextModel(before: Model, effects: BlockEffects): Model {
  const balances = new Map(before.balances)
  const nonces = new Map(before.nonces)
  const slots = new Map(before.slots)
  const add = (address: Uint8Array, wei: bigint): void => {
    const key = toHex(address)
    if (wei !== 0n) balances.set(key, (balances.get(key) ?? 0n) + wei)
  }
  for (const { spec, gasUsed } of effects.transactions) {
    const from = toHex(spec.from)
    nonces.set(from, (nonces.get(from) ?? 0) + 1)
    add(spec.from, -gasUsed * effects.gasPrice)
    add(effects.beneficiary, gasUsed * (effects.gasPrice - effects.baseFee))
    if (spec.kind === 'transfer') {
      add(spec.from, -spec.wei)
      add(spec.to, spec.wei)
    } else if (before.code !== undefined) slots.set(spec.slot, spec.value)
  }
  for (const { address, wei } of effects.credits) add(address, wei)
  return { balances, nonces, slots, code: before.code }
}

export function slotOf(n: number): Uint8Array {
  const slot = new Uint8Array(32)
  slot[31] = n
  return slot
}
