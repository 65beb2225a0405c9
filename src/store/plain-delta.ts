/** Converts between a delta and its rows sorted by plain key, until the store is keyed by hash. */
import { accountAt, makeDelta, preimagesOf, row } from '#chain/delta/delta-builder.ts'
import type { AccountColumns, Code, Delta, ValuesBefore } from '#chain/delta/delta.ts'
import { compareBytes, concatBytes, toHex } from '#lib/bytes.ts'

export interface PlainDelta {
  readonly accounts: Omit<AccountColumns, 'hashes'> & { readonly addresses: Uint8Array }
  readonly slots: {
    readonly count: number
    readonly addresses: Uint8Array
    readonly keys: Uint8Array
    readonly values: Uint8Array
  }
  readonly cleared: Uint8Array
  readonly codes: readonly Code[]
}

export function toPlain(delta: Delta, before?: ValuesBefore): { delta: PlainDelta; before?: ValuesBefore } {
  const { addresses, slotAddresses, slotKeys, cleared } = preimagesOf(delta)
  const a = orderBy(delta.accounts.count, (i) => row(addresses, i, 20))
  const s = orderBy(delta.slots.count, (i) => concatBytes(row(slotAddresses, i, 20), row(slotKeys, i, 32)))
  return {
    delta: {
      accounts: { count: a.length, addresses: pick(addresses, a), ...pickAccounts(delta.accounts, a) },
      slots: {
        count: s.length,
        addresses: pick(slotAddresses, s),
        keys: pick(slotKeys, s),
        values: pick(delta.slots.values, s),
      },
      cleared,
      codes: delta.codes,
    },
    ...(before && { before: { ...pickAccounts(before, a), slotValues: pick(before.slotValues, s) } }),
  }
}

export function fromPlain(plain: PlainDelta, before?: ValuesBefore): { delta: Delta; before?: ValuesBefore } {
  const { accounts, slots, cleared, codes } = plain
  const preimages = { addresses: accounts.addresses }
  const slotList = Array.from({ length: slots.count }, (_, i) => ({
    address: row(slots.addresses, i, 20),
    key: row(slots.keys, i, 32),
    value: row(slots.values, i, 32),
  }))
  const accountList = Array.from({ length: accounts.count }, (_, i) =>
    accountAt({ accounts, preimages } as never, i),
  )
  const delta = makeDelta({
    accounts: accountList,
    slots: slotList,
    cleared: Array.from({ length: cleared.length / 20 }, (_, i) => row(cleared, i, 20)),
    codes,
  })
  if (before === undefined) return { delta }
  const index = new Map([
    ...accountList.map(({ address }, i) => [toHex(address), i] as const),
    ...slotList.map(({ address, key }, i) => [toHex(concatBytes(address, key)), i] as const),
  ])
  const { addresses, slotAddresses, slotKeys } = preimagesOf(delta)
  const a = accountList.map((_, i) => index.get(toHex(row(addresses, i, 20))) as number)
  const s = slotList.map(
    (_, i) => index.get(toHex(concatBytes(row(slotAddresses, i, 20), row(slotKeys, i, 32)))) as number,
  )
  return { delta, before: { ...pickAccounts(before, a), slotValues: pick(before.slotValues, s) } }
}

function orderBy(count: number, keyOf: (i: number) => Uint8Array): number[] {
  const keys = Array.from({ length: count }, (_, i) => keyOf(i))
  return [...keys.keys()].sort((i, j) => compareBytes(keys[i] as Uint8Array, keys[j] as Uint8Array))
}

function pickAccounts(from: Omit<ValuesBefore, 'slotValues'>, order: readonly number[]) {
  return {
    exists: pick(from.exists, order),
    nonces: pick(from.nonces, order),
    balances: pick(from.balances, order),
    codeHashes: pick(from.codeHashes, order),
  }
}

function pick(column: Uint8Array, order: readonly number[]): Uint8Array {
  const out = new Uint8Array(column.length)
  const width = column.length / order.length
  order.forEach((from, to) => out.set(row(column, from, width), to * width))
  return out
}
