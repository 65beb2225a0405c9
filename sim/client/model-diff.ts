/** The accounts in which two states of the reference model differ, and the delta that a frame must have for them. */
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { bigintTo, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { contractAddress } from './genesis.ts'
import { type Model, slotOf } from './model.ts'

export interface ModelAccount {
  readonly nonce: bigint
  readonly balance: bigint
  readonly code: Uint8Array
}

export interface ChangedAccount {
  readonly address: Hex
  /** Undefined where the account does not exist. */
  readonly before: ModelAccount | undefined
  readonly after: ModelAccount | undefined
  /** The new values. A deleted account lists none. */
  readonly slots: readonly (readonly [slot: number, value: bigint])[]
}

export const NO_CODE = new Uint8Array(0)
const CONTRACT = toHex(contractAddress)

export function changedAccounts(parent: Model, model: Model): ChangedAccount[] {
  const written = [...model.slots].filter(([slot, value]) => value !== (parent.slots.get(slot) ?? 0n))
  return [CONTRACT, ...(model.balances.keys() as Iterable<Hex>)]
    .map((address) => ({
      address,
      before: accountOf(parent, address),
      after: accountOf(model, address),
      slots: address === CONTRACT ? written : [],
    }))
    .filter((account) => account.slots.length > 0 || hasOtherFields(account))
}

export function deltaBetween(parent: Model, model: Model): Delta {
  const changed = changedAccounts(parent, model)
  const { code } = model
  const hadStorage = [...parent.slots.values()].some((value) => value !== 0n)
  return makeDelta({
    accounts: changed.filter(hasOtherFields).map(({ address, after }) => ({
      address: fromHex(address),
      after: after && { nonce: after.nonce, balance: after.balance, codeHash: keccak256(after.code) },
    })),
    slots: changed.flatMap(({ address, slots }) =>
      slots.map(([slot, value]) => ({
        address: fromHex(address),
        key: slotOf(slot),
        value: bigintTo(value, 32),
      })),
    ),
    cleared: hadStorage && code === undefined ? [contractAddress] : [],
    codes: code !== undefined && code !== parent.code ? [{ hash: keccak256(code), code }] : [],
  })
}

export function accountOf({ balances, nonces, code }: Model, address: string): ModelAccount | undefined {
  if (address === CONTRACT) return code && { nonce: 0n, balance: 0n, code }
  const balance = balances.get(address)
  return balance === undefined
    ? undefined
    : { nonce: BigInt(nonces.get(address) ?? 0), balance, code: NO_CODE }
}

function hasOtherFields({ before, after }: ChangedAccount): boolean {
  return before?.nonce !== after?.nonce || before?.balance !== after?.balance || before?.code !== after?.code
}
