/**
 * Finds the first key on which two deltas of the same block disagree, so that an operator can look that key
 * up on a trusted node.
 */
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { bigintFrom, toHex } from '#base/lib/bytes.ts'
import type { Delta } from './delta.ts'

/**
 * A human-readable mismatch, such as the key `the account 0x…` with the values `nonce 1, balance 5` and `no
 * change`.
 */
export interface DeltaDifference {
  readonly key: string
  readonly values: readonly [string, string]
}

/**
 * Finds the first key that differs between two deltas. Accounts are compared first, then slots, cleared
 * storage and codes, each in the order of their hashed keys. The key is shown by its hash, unless a delta
 * that lists it also has the unhashed keys (`preimages`).
 *
 * @returns undefined if the deltas are equal
 */
export function firstDifference(one: Delta, other: Delta): DeltaDifference | undefined {
  for (const rowsOf of [accountRows, slotRows, clearedRows, codeRows]) {
    const a = new Map(rowsOf(one))
    const b = new Map(rowsOf(other))
    const [key] = [...a.keys(), ...b.keys()]
      .filter((each) => a.get(each)?.value !== b.get(each)?.value)
      .toSorted()
    if (key === undefined) continue

    const first = a.get(key)
    const second = b.get(key)
    return {
      key: first?.plainKey ?? second?.plainKey ?? key,
      values: [first?.value ?? 'no change', second?.value ?? 'no change'],
    }
  }
  return undefined
}

/** One section of a delta in readable form, keyed by a description of each row's hashed key. */
type Rows = readonly (readonly [
  key: string,
  { readonly value: string; readonly plainKey?: string | undefined },
])[]

function accountRows({ accounts, preimages }: Delta): Rows {
  return Array.from({ length: accounts.count }, (_, i) => {
    const nonce = bigintFrom(cell(accounts.nonces, 8, i))
    const balance = bigintFrom(cell(accounts.balances, 32, i))
    const codeHash = toHex(cell(accounts.codeHashes, 32, i))
    const code = codeHash === EMPTY_CODE_HASH ? '' : `, code hash ${codeHash}`
    const value = accounts.exists[i] === 1 ? `nonce ${nonce}, balance ${balance}${code}` : 'no account'

    const plainKey = preimages && `the account ${toHex(cell(preimages.addresses, 20, i))}`
    return [hashedAccount(accounts.hashes, i), { value, plainKey }]
  })
}

function slotRows({ slots, preimages }: Delta): Rows {
  return Array.from({ length: slots.count }, (_, i) => [
    `the storage of ${hashedAccount(slots.accountHashes, i)} at slot hash ${toHex(cell(slots.hashes, 32, i))}`,
    {
      value: toHex(cell(slots.values, 32, i)),
      plainKey:
        preimages &&
        `the storage of ${toHex(cell(preimages.slotAddresses, 20, i))} at slot ${toHex(cell(preimages.slotKeys, 32, i))}`,
    },
  ])
}

function clearedRows({ cleared, preimages }: Delta): Rows {
  return Array.from({ length: cleared.length / 32 }, (_, i) => [
    `the storage of ${hashedAccount(cleared, i)}`,
    {
      value: 'storage cleared',
      plainKey: preimages && `the storage of ${toHex(cell(preimages.cleared, 20, i))}`,
    },
  ])
}

function hashedAccount(hashes: Uint8Array, i: number): string {
  return `the account with address hash ${toHex(cell(hashes, 32, i))}`
}

function codeRows({ codes }: Delta): Rows {
  return codes.map(({ hash, code }) => [`the code ${toHex(hash)}`, { value: `${code.length} bytes` }])
}

function cell(column: Uint8Array, width: number, row: number): Uint8Array {
  return column.subarray(width * row, width * (row + 1))
}
