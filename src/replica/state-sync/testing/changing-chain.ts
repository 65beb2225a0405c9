/**
 * A test chain with real state roots, on which accounts, slots and bytecode are created, changed and deleted
 * at random.
 */
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { serveTrie } from '#ethereum/chain/proof/testing/served-trie.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintFrom, bigintTo, concatBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import { createChainBuilder, makeAddress, withoutPreimages } from '#store/testing/frame-builder.ts'
import type { ServedState } from '#ethereum/devp2p/testing/snap-node.ts'

/**
 * The number of slots that each account can have. The first account has so many that state sync stores them
 * in several database rows.
 */
const SLOT_CAPACITIES = [90, 8, 3, 2, 1, 1, 1, ...Array<number>(13).fill(0)]
const CODES = [0, 0, 1, 23, 24, 2_500].map((length) => new Uint8Array(length).fill(7))
const ADDRESSES = SLOT_CAPACITIES.map((_, i) => makeAddress(i + 1))
/** Every account and slot that the chain can use, and one slot of each account that always stays empty. */
export const KEYS = SLOT_CAPACITIES.map((capacity, i) => ({
  address: ADDRESSES[i] as Uint8Array,
  slots: Array.from({ length: capacity + 1 }, (_, slot) => bigintTo(BigInt(slot), 32)),
}))

/** The state of one account. A balance of 0 means that the account does not exist. */
interface Account {
  readonly balance: bigint
  readonly code: Uint8Array
  readonly slots: readonly bigint[]
}

export interface TestBlock {
  readonly header: Header
  /** Undefined for the first block. */
  readonly frame?: Frame
  readonly accounts: readonly Account[]
  readonly served: ServedState
}

export function codeOf(hash: string): Uint8Array | undefined {
  return CODES.find((code) => toHex(keccak256(code)) === hash)
}

/**
 * Creates the first block of a chain, and the function that builds a child of any block.
 * @param clearChance the chance that a block deletes a given contract, which a later one may create again
 */
export function createChangingChain(prng: Prng, clearChance = 0) {
  const word = (): bigint => bigintFrom(prng.bytes(prng.pick([0, 0, 1, 20, 32])))
  const changed = (account: Account, chance: number): Account => ({
    balance: prng.chance(chance) ? word() | BigInt(account.slots.length) : account.balance,
    code: prng.chance(chance) ? prng.pick(CODES) : account.code,
    slots: account.slots.map((value) => (prng.chance(chance) ? word() : value)),
  })
  const empty = (capacity: number): Account => ({
    balance: 0n,
    code: new Uint8Array(0),
    slots: Array(capacity).fill(0n),
  })

  const evolved = (account: Account): Account => {
    const capacity = account.slots.length
    if (clearChance === 0 || capacity === 0) return changed(account, 0.02)
    if (account.balance === 0n) return prng.chance(0.5) ? account : { ...changed(account, 0.3), balance: 1n }
    return prng.chance(clearChance) ? empty(capacity) : changed(account, 0.02)
  }

  const first = withTries(SLOT_CAPACITIES.map((capacity) => changed(empty(capacity), 1)))
  const builder = createChainBuilder({ stateRoot: first.served.accounts.root })
  return {
    identity: builder.identity,
    first: { ...first, header: builder.genesis.header } as TestBlock,
    next(parent: TestBlock): TestBlock {
      const state = withTries(parent.accounts.map(evolved))
      const frame = builder.next({
        ...changesOf(parent.accounts, state.accounts),
        parent,
        stateRoot: state.served.accounts.root,
        extra: toHex(prng.bytes(4)),
      })

      const before = valuesBefore(frame.delta, viewOf(parent))
      const sent = frame.block.header.number % 3 === 0 ? withoutPreimages(frame) : frame
      return { ...state, header: frame.block.header, frame: { ...sent, before } }
    },
  }
}

/** Returns the state after a block, which tests compare with a replica's. */
export function viewOf({ accounts }: TestBlock): Pick<StateView, 'account' | 'slot'> {
  const find = (address: Uint8Array) =>
    accounts[ADDRESSES.findIndex((one) => equalBytes(one, address))] as Account
  return {
    account(address, out) {
      const { balance, code } = find(address)
      if (balance === 0n) return Lookup.absent
      out.set(concatBytes(bigintTo(1n, 8), bigintTo(balance, 32), keccak256(code)))
      return Lookup.found
    },
    slot(address, slot, out) {
      const value = find(address).slots[Number(bigintFrom(slot))] ?? 0n
      out.set(bigintTo(value, 32))
      return value === 0n ? Lookup.absent : Lookup.found
    },
  }
}

/** Lists the changes between two states, in the form that the chain builder takes. */
function changesOf(before: readonly Account[], after: readonly Account[]) {
  const pairs = ADDRESSES.map((address, i) => ({
    address,
    was: before[i] as Account,
    ...(after[i] as Account),
  }))
  const accounts = pairs.filter(({ was, balance, code }) => was.balance !== balance || was.code !== code)
  const codes = accounts.filter(
    ({ was, code, balance }) => balance > 0n && code.length > 0 && (was.code !== code || was.balance === 0n),
  )

  return {
    accounts: accounts.map(({ address, balance, code }) => ({
      address,
      after: balance === 0n ? undefined : { nonce: 1n, balance, codeHash: keccak256(code) },
    })),
    slots: pairs.flatMap(({ address, was, slots, balance }) =>
      slots.flatMap((value, i) =>
        balance === 0n || value === was.slots[i]
          ? []
          : { address, key: bigintTo(BigInt(i), 32), value: bigintTo(value, 32) },
      ),
    ),
    cleared: pairs.flatMap(({ address, was, balance }) =>
      balance === 0n && was.slots.some(Boolean) ? [address] : [],
    ),
    codes: [...new Set(codes.map(({ code }) => code))].map((code) => ({ hash: keccak256(code), code })),
  }
}

/** Builds the tries of a state, as a snap/1 node serves them. */
function withTries(accounts: readonly Account[]): Pick<TestBlock, 'accounts' | 'served'> {
  const leaves = accounts.flatMap(({ balance, code, slots }, i) => {
    if (balance === 0n) return []
    const storage = serveTrie(
      slots.flatMap((value, slot) =>
        value === 0n ? [] : { key: keccak256(bigintTo(BigInt(slot), 32)), value: encodeRlp(rlpOf(value)) },
      ),
    )
    const value = encodeRlp([rlpOf(1), rlpOf(balance), storage.root, keccak256(code)])
    return { key: keccak256(ADDRESSES[i] as Uint8Array), value, storage }
  })

  const storages = new Map(leaves.map(({ key, storage }) => [toHex(key), storage]))
  return { accounts, served: { accounts: serveTrie(leaves), storages } }
}
