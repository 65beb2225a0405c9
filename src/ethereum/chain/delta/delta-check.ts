/**
 * Checks that a delta is canonical, as far as that is possible without the state. Canonical deltas with the
 * same changes have the same bytes, and no part of a delta contradicts another.
 *
 * A delta stores each field of its accounts and slots as a *column*: one byte array with a fixed width for
 * each entry. Its `cleared` lists the accounts whose whole storage the block removes.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import type { AccountColumns, Code, Delta, ValuesBefore } from './delta.ts'

/** Returns a description of the first violation, or undefined if the delta is canonical. */
export function deltaProblem(delta: Delta): string | undefined {
  const { accounts, slots, cleared, codes } = delta
  return (
    lengthProblem(delta) ??
    orderProblem('accounts', accounts.count, (i, j) => compareRows(accounts.hashes, 32, i, j)) ??
    accountProblem(accounts) ??
    orderProblem(
      'slots',
      slots.count,
      (i, j) => compareRows(slots.accountHashes, 32, i, j) || compareRows(slots.hashes, 32, i, j),
    ) ??
    orderProblem('cleared', cleared.length / 32, (i, j) => compareRows(cleared, 32, i, j)) ??
    orderProblem('codes', codes.length, (i, j) =>
      compareBytes((codes[i] as Code).hash, (codes[j] as Code).hash),
    ) ??
    codeProblem(delta)
  )
}

/**
 * Checks that `before`, the values that a delta replaces, is well formed and has one entry for each account
 * and slot of the delta.
 *
 * @returns a description of the first violation, or undefined
 */
export function beforeProblem(before: ValuesBefore, { accounts, slots }: Delta): string | undefined {
  const { exists, nonces, balances, codeHashes, slotValues } = before
  const { count } = accounts
  const columns = [exists, nonces, balances, codeHashes, slotValues].map(({ length }) => length)
  const expected = [count, 8 * count, 32 * count, 32 * count, 32 * slots.count]
  if (columns.some((length, i) => length !== expected[i]))
    return 'the length of a column does not match the delta'

  return accountProblem({ ...accounts, exists, nonces, balances, codeHashes })
}

function lengthProblem({ accounts, slots, cleared, codes }: Delta): string | undefined {
  const a = accounts.count
  const s = slots.count
  const fits =
    accounts.hashes.length === 32 * a &&
    accounts.exists.length === a &&
    accounts.nonces.length === 8 * a &&
    accounts.balances.length === 32 * a &&
    accounts.codeHashes.length === 32 * a &&
    slots.accountHashes.length === 32 * s &&
    slots.hashes.length === 32 * s &&
    slots.values.length === 32 * s
  if (!fits) return 'the length of a column does not match its count'

  if (cleared.length % 32 !== 0) return 'length of cleared is not a multiple of 32 bytes'
  return codes.every(({ hash }) => hash.length === 32) ? undefined : 'a code hash is not 32 bytes'
}

function orderProblem(
  what: string,
  count: number,
  compare: (i: number, j: number) => number,
): string | undefined {
  for (let i = 1; i < count; i++) if (compare(i - 1, i) >= 0) return `${what} are not in strict order`
  return undefined
}

function accountProblem({ count, exists, nonces, balances, codeHashes }: AccountColumns): string | undefined {
  for (let i = 0; i < count; i++) {
    if (exists[i] === 1) continue
    if (exists[i] !== 0) return 'exists flag is not 0 or 1'

    const values = [row(nonces, 8, i), row(balances, 32, i), row(codeHashes, 32, i)]
    if (!values.every(isZero)) return 'a non-existent account has non-zero fields'
  }
  return undefined
}

/** Checks that only deleted accounts are cleared, and that they list no slots. */
export function deletionProblem({ accounts, slots, cleared }: Delta): string | undefined {
  const deleted = new Set<string>()
  for (let i = 0; i < accounts.count; i++)
    if (accounts.exists[i] === 0) deleted.add(wordKey(accounts.hashes, 32 * i))

  for (let at = 0; at < cleared.length; at += 32)
    if (!deleted.has(wordKey(cleared, at))) return 'a cleared account is not listed as deleted'

  for (let i = 0; deleted.size > 0 && i < slots.count; i++)
    if (deleted.has(wordKey(slots.accountHashes, 32 * i))) return 'a deleted account lists a slot'
  return undefined
}

/** Checks that each code is non-empty and belongs to a listed account. */
function codeProblem({ accounts, codes }: Delta): string | undefined {
  if (codes.length === 0) return undefined

  const named = new Set<string>()
  for (let i = 0; i < accounts.count; i++) named.add(toHex(row(accounts.codeHashes, 32, i)))

  for (const { hash, code } of codes) {
    if (code.length === 0) return 'an empty code is listed'
    if (!named.has(toHex(hash))) return 'a code belongs to none of the listed accounts'
  }
  return undefined
}

/**
 * Checks each code against its hash. This is a separate check, because whoever builds a delta has already
 * hashed its codes.
 */
export function codeHashProblem({ codes }: Delta): string | undefined {
  return codes.every(({ hash, code }) => equalBytes(keccak256(code), hash))
    ? undefined
    : 'a code does not match its hash'
}

function compareRows(column: Uint8Array, width: number, i: number, j: number): number {
  for (let k = 0; k < width; k++) {
    const difference = (column[i * width + k] as number) - (column[j * width + k] as number)
    if (difference !== 0) return difference
  }
  return 0
}

function row(column: Uint8Array, width: number, i: number): Uint8Array {
  return column.subarray(i * width, (i + 1) * width)
}

function isZero(bytes: Uint8Array): boolean {
  return bytes.every((byte) => byte === 0)
}
