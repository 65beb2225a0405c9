/**
 * Fixtures for trie tests: small world states, and chains between them with correct deltas and state roots.
 */
import * as fc from 'fast-check'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex } from '#base/lib/bytes.ts'
import { createChainBuilder, type ChainBuilder, makeAddress } from './frame-builder.ts'

export const ADDRESSES = Array.from({ length: 24 }, (_, i) => makeAddress(i + 1))
export const SLOTS = Array.from({ length: 24 }, (_, i) => bigintTo(BigInt(i), 32))
/**
 * The number of the genesis block. The store divides its history into ranges of blocks, one of which ends at
 * 127, so a test crosses that boundary.
 */
export const FIRST = 120

/** A complete state: the balance and the slots of each account. */
export type World = ReadonlyMap<
  number,
  { readonly balance: bigint; readonly slots: ReadonlyMap<number, bigint> }
>

/** A change of one account. `who` is an index into `ADDRESSES`, and each slot an index into `SLOTS`. */
export interface Edit {
  readonly who: number
  /** The new balance. 0 removes the account and its storage. */
  readonly balance: number
  readonly slots: readonly (readonly [slot: number, value: number])[]
}
export const edit: fc.Arbitrary<Edit> = fc.record({
  who: fc.nat(ADDRESSES.length - 1),
  balance: fc.nat(3),
  slots: fc.array(fc.tuple(fc.nat(SLOTS.length - 1), fc.nat(2)), { maxLength: 12 }),
})

/** Returns the world that results from applying the edits. */
export function after(world: World, edits: readonly Edit[]): World {
  const next = new Map(world)
  for (const { who, balance, slots } of edits) {
    next.delete(who)
    if (balance === 0) continue

    const words = new Map(world.get(who)?.slots)
    for (const [slot, value] of slots) {
      if (value === 0) words.delete(slot)
      else words.set(slot, BigInt(value))
    }
    next.set(who, { balance: BigInt(balance), slots: words })
  }
  return next
}

/** Lists all accounts and slots of a world. */
export function contents(world: World): { accounts: AccountChange[]; slots: SlotChange[] } {
  const accounts: AccountChange[] = []
  const slots: SlotChange[] = []
  for (const [who, { balance, slots: words }] of world) {
    const address = ADDRESSES[who] as Uint8Array
    accounts.push({ address, after: { nonce: 1n, balance, codeHash: fromHex(EMPTY_CODE_HASH) } })
    for (const [slot, value] of words)
      slots.push({ address, key: SLOTS[slot] as Uint8Array, value: bigintTo(value, 32) })
  }
  return { accounts, slots }
}

export const rootOf = (world: World): Uint8Array => {
  const { accounts, slots } = contents(world)
  return stateRoot(accounts, slots)
}

/** Computes the canonical delta between two states, including `cleared`. */
export function difference(before: World, next: World) {
  const accounts: AccountChange[] = []
  const slots: SlotChange[] = []
  const cleared: Uint8Array[] = []

  ADDRESSES.forEach((address, who) => {
    const was = before.get(who)
    const is = next.get(who)
    if (was?.balance !== is?.balance)
      accounts.push({
        address,
        after: is && { nonce: 1n, balance: is.balance, codeHash: fromHex(EMPTY_CODE_HASH) },
      })

    if (is === undefined) {
      if (was !== undefined && was.slots.size > 0) cleared.push(address)
      return
    }
    SLOTS.forEach((key, slot) => {
      const old = was?.slots.get(slot) ?? 0n
      const value = is.slots.get(slot) ?? 0n
      if (old !== value) slots.push({ address, key, value: bigintTo(value, 32) })
    })
  })

  return { accounts, slots, cleared }
}

export const genesisWorld: World = after(
  new Map(),
  ADDRESSES.slice(0, 9).map((_, who) => ({
    who,
    balance: 5,
    slots: SLOTS.slice(0, who).map((_slot, i) => [i, 7] as const),
  })),
)

/** A chain that begins with {@link genesisWorld}. */
export function worldBuilder(): ChainBuilder {
  return createChainBuilder({ ...contents(genesisWorld), number: FIRST, stateRoot: rootOf(genesisWorld) })
}
