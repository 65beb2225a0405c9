/**
 * Finds the first key on which two deltas of the same block disagree, so that an operator can look that key
 * up on a trusted node.
 */
import { EMPTY_CODE_HASH } from '#chain/state-view.ts'
import { bigintFrom, toHex } from '#lib/bytes.ts'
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
 * storage and codes, each in ascending key order.
 *
 * @returns undefined if the deltas are equal
 */
export function firstDifference(one: Delta, other: Delta): DeltaDifference | undefined {
  for (const rowsOf of [accountRows, slotRows, clearedRows, codeRows]) {
    const [a, b] = [new Map(rowsOf(one)), new Map(rowsOf(other))]
    const [key] = [...a.keys(), ...b.keys()].filter((each) => a.get(each) !== b.get(each)).toSorted()
    if (key !== undefined) return { key, values: [a.get(key) ?? 'no change', b.get(key) ?? 'no change'] }
  }
  return undefined
}

type Rows = readonly (readonly [key: string, value: string])[]

function accountRows({ accounts }: Delta): Rows {
  return Array.from({ length: accounts.count }, (_, i) => {
    const [nonce, balance] = [cell(accounts.nonces, 8, i), cell(accounts.balances, 32, i)].map((bytes) =>
      bigintFrom(bytes),
    )
    const codeHash = toHex(cell(accounts.codeHashes, 32, i))
    const code = codeHash === EMPTY_CODE_HASH ? '' : `, code hash ${codeHash}`
    const value = accounts.exists[i] === 1 ? `nonce ${nonce}, balance ${balance}${code}` : 'no account'
    return [`the account ${toHex(cell(accounts.addresses, 20, i))}`, value]
  })
}

function slotRows({ slots }: Delta): Rows {
  return Array.from({ length: slots.count }, (_, i) => [
    `the storage of ${toHex(cell(slots.addresses, 20, i))} at slot ${toHex(cell(slots.keys, 32, i))}`,
    toHex(cell(slots.values, 32, i)),
  ])
}

function clearedRows({ cleared }: Delta): Rows {
  return Array.from({ length: cleared.length / 20 }, (_, i) => [
    `the storage of ${toHex(cell(cleared, 20, i))}`,
    'storage cleared',
  ])
}

function codeRows({ codes }: Delta): Rows {
  return codes.map(({ hash, code }) => [`the code ${toHex(hash)}`, `${code.length} bytes`])
}

function cell(column: Uint8Array, width: number, row: number): Uint8Array {
  return column.subarray(width * row, width * (row + 1))
}
