/**
 * Generates a large genesis state: holders of ether and of a token, and contracts with many slots. Most of it
 * is never touched again, so it tests reads of state that no new block delivers.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import '#test/support/wasm.ts'
import type { Alloc, Hex } from '#test/e2e/geth/devnet.ts'
import { contract } from '#test/e2e/geth/wallet.ts'

const STORAGE_CONTRACTS = 100
const TOKEN: Hex = '0x00000000000000000000000000000000000070c3'

export interface World {
  readonly alloc: Alloc
  /** Number of accounts that hold ether and the token. */
  readonly holders: number
  readonly storageContracts: number
  /** Number of slots in each storage contract. */
  readonly slotsEach: number
  readonly token: Hex
  /** Returns the address of a holder. Accounts with an index of `holders` or more do not exist at genesis. */
  holder(index: number): Hex
  /** Returns the address of a `Burner` contract whose mapping has `slotsEach` values. */
  storageContract(index: number): Hex
  balanceSlot(holder: Hex): Hex
  storageSlot(index: number): Hex
}

/**
 * Creates the genesis state.
 *
 * @param sizes.slots the total number of slots, including one token balance per account
 */
export function createWorld(sizes: { readonly accounts: number; readonly slots: number }): World {
  const slotsEach = Math.max(1, Math.floor((sizes.slots - sizes.accounts) / STORAGE_CONTRACTS))
  const hash = (hex: string): Hex => toHex(keccak256(fromHex(`0x${hex}`)))
  const world = {
    holders: sizes.accounts,
    storageContracts: STORAGE_CONTRACTS,
    slotsEach,
    token: TOKEN,
    holder: (index: number): Hex => `0x${hash(word(index)).slice(26)}`,
    storageContract: (index: number): Hex => `0x${(0xeee000 + index).toString(16).padStart(40, '0')}`,
    balanceSlot: (holder: Hex): Hex => hash(word(BigInt(holder)) + word(0)),
    storageSlot: (index: number): Hex => hash(word(index) + word(0)),
  }
  return { ...world, alloc: allocOf(world) }
}

function allocOf(world: Omit<World, 'alloc'>): Alloc {
  const alloc: Alloc = {}
  const balances: Record<string, string> = {}
  for (let i = 0; i < world.holders; i++) {
    const holder = world.holder(i)
    alloc[holder] = { balance: `0x${(10n ** 18n + BigInt(i)).toString(16)}` }
    balances[world.balanceSlot(holder)] = `0x${word(1_000_000 + i)}`
  }
  const slots = Array.from({ length: world.slotsEach }, (_, i) => [world.storageSlot(i), `0x${word(i + 1)}`])
  const storage = Object.fromEntries(slots) as Record<string, string>
  const code = contract('Burner').runtime
  for (let i = 0; i < world.storageContracts; i++)
    alloc[world.storageContract(i)] = { balance: '0x0', nonce: '0x1', code, storage }
  alloc[world.token] = { balance: '0x0', nonce: '0x1', code: contract('Token').runtime, storage: balances }
  return alloc
}

function word(value: number | bigint): string {
  return value.toString(16).padStart(64, '0')
}
