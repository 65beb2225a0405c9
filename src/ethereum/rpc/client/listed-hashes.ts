/**
 * Checks that the transactions and receipts in a node's JSON belong to a block, and are in the order of its body.
 * Their unproven fields would otherwise be attached to the wrong transaction.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type JsonObject, jsonHash, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** The field with the transaction's hash in the items of each list. */
export const HASH_FIELDS = { transactions: 'hash', receipts: 'transactionHash' } as const
export type ListName = keyof typeof HASH_FIELDS

const HASH = /^0x[\da-f]{64}$/i

/** Checks that the items of a list are objects of this block, and returns them. @throws Fault chain/malformed */
export function itemsOfBlock(name: ListName, items: readonly unknown[], hash: BlockHash): JsonObject[] {
  const objects = items.map((one) => jsonObject(one, name))
  for (const one of objects) checkIsOfBlock(one['blockHash'], hash, name)
  return objects
}

/** Checks that a field names this block, if it names any. @throws Fault chain/malformed */
export function checkIsOfBlock(named: unknown, hash: BlockHash, what: string): void {
  if (named !== hash && (hashIn(named) ?? hash) !== hash)
    throw new Fault('chain/malformed', `JSON has the ${what} of another block, ${hashIn(named)}`)
}

/**
 * Removes the surplus items of a list, which no root commits to, starting from the end. Returns the indexes of the
 * remaining items, and the hashes of the removed ones as `others`.
 *
 * @param listed the hash field of each item
 * @param hashes the hashes of the body's transactions
 * @throws Fault chain/malformed
 */
export function withoutSurplus(
  name: ListName,
  listed: readonly unknown[],
  hashes: Uint8Array,
): { readonly indexes: readonly number[]; readonly others: readonly Hex[] } {
  const committed = setOf(hashes)
  const indexes: number[] = []
  const others: Hex[] = []

  let surplus = listed.length - hashes.length / 32
  for (let i = listed.length - 1; i >= 0; i--) {
    const hash = surplus > 0 ? jsonHash(listed[i], HASH_FIELDS[name]) : undefined
    if (hash === undefined || committed.has(hash)) {
      indexes.push(i)
      continue
    }
    others.push(hash)
    surplus--
  }

  if (surplus > 0) throw misplaced(name)
  return { indexes: indexes.reverse(), others: others.reverse() }
}

/** Returns the hashes in a list's items that differ from the body's at the same position. */
export function otherHashesIn(name: ListName, items: readonly JsonObject[], hashes: readonly Hex[]): Hex[] {
  return items.flatMap((one, i) => {
    const value = one[HASH_FIELDS[name]]
    const hash = value === hashes[i] ? undefined : hashIn(value)
    return hash === undefined || hash === hashes[i] ? [] : [hash]
  })
}

/**
 * Checks the order of a list, given its `otherHashesIn`. A hash that the body lacks is allowed once, because a node may
 * hash a transaction of an unknown type differently.
 *
 * @throws Fault chain/malformed
 */
export function checkOrder(name: ListName, others: readonly Hex[], hashes: Uint8Array): void {
  if (others.length === 0) return

  const committed = setOf(hashes)
  if (new Set(others).size < others.length || others.some((hash) => committed.has(hash)))
    throw misplaced(name)
}

function setOf(hashes: Uint8Array): Set<Hex> {
  return new Set(Array.from({ length: hashes.length / 32 }, (_, i) => toHex(hashes, 32 * i, 32 * i + 32)))
}

function hashIn(value: unknown): Hex | undefined {
  return typeof value === 'string' && HASH.test(value) ? (value.toLowerCase() as Hex) : undefined
}

function misplaced(name: ListName): Fault {
  return new Fault('chain/malformed', `JSON has the ${name} in another order, or one of them twice`)
}
