/**
 * Generates synthetic blocks. The default profile, M1, models a mainnet block: 250 transactions, 620
 * accounts, 550 logs and 900 slot writes (35 % to recently written slots, 38 % to new ones, 27 % to old
 * ones). Parent hashes, block hashes and blooms are valid, but the blocks are never executed.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { logsBloom } from '#ethereum/chain/transaction/bloom.ts'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { concatBytes, fromHex, toHex, trimZeros } from '#base/lib/bytes.ts'
import { addressOf, codeHashOf, createRandom, slotKey, slotValue, type World, zipf } from './world.ts'

/** The contents of each block, as counts. */
export interface Profile {
  readonly transactions: number
  readonly accounts: number
  readonly slots: number
  readonly logs: number
  /** Bytes of data per log. Default: 32 */
  readonly logBytes?: number
}
export const M1: Profile = { transactions: 250, accounts: 620, slots: 900, logs: 550 }
const HOT = 0.35
const NEW = 0.38
/** Recently written slots and accounts to remember: about seven blocks' worth. */
const HOT_KEPT_PER_SLOT = 6_000 / M1.slots
const NEW_ACCOUNTS = 0.1
/** Number of distinct first topics. Topic 0 stands for the ERC-20 Transfer event. */
const EVENTS = 300
const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)

export function firstHeader(): Header {
  return header(toHex(new Uint8Array(32)) as BlockHash, 0, [])
}

/**
 * Creates an endless generator that returns the next block on each call. `rootOf` computes the state root
 * after a block, for benchmarks that need a valid one.
 */
export function createBlocks(
  world: World,
  genesis: Header,
  { rootOf, profile = M1 }: { rootOf?: ((frame: Frame) => Uint8Array) | undefined; profile?: Profile } = {},
): () => Frame {
  const random = createRandom(1)
  const hotSlots: [number, number][] = []
  const hotAccounts: number[] = []
  let parent = genesis
  return () => {
    const transactions = Array.from({ length: profile.transactions }, (_, i) =>
      transaction(parent.number + 1, i, random),
    )
    const logs = Array.from({ length: profile.logs }, () => makeLog(world, random, profile.logBytes))
    const delta = makeDelta({
      accounts: pickAccounts({ world, random, hot: hotAccounts, profile }, parent.number),
      slots: pickSlots({ world, random, hot: hotSlots, profile }, parent.number),
      cleared: [],
      codes: [],
    })
    const made: Frame = {
      block: {
        header: header(parent.hash, parent.number + 1, logs),
        transactions,
        senders: transactions.map(() => addressOf(Math.floor(random() * world.accounts))),
        ommers: [],
        withdrawals: [],
      },
      receipts: receiptsOf(transactions, logs),
      delta,
      deltaHash: deltaHash(delta),
      senders: 'recovered',
      source: 'execute',
      level: 'root',
    }
    const frame = rootOf === undefined ? made : withRoot(made, rootOf(made))
    parent = frame.block.header
    return frame
  }
}

function withRoot(frame: Frame, stateRoot: Uint8Array): Frame {
  const { block } = frame
  return { ...frame, block: { ...block, header: headerFromFields({ ...block.header, stateRoot }) } }
}

interface PickContext<T> {
  readonly world: World
  readonly random: () => number
  readonly hot: T[]
  readonly profile: Profile
}

function pickSlots(
  { world, random, hot, profile }: PickContext<[number, number]>,
  number: number,
): SlotChange[] {
  const picked = new Map<number, [number, number]>()
  while (picked.size < profile.slots) {
    const kind = random()
    const old = hot[Math.floor(random() * hot.length)]
    let slot: [number, number]
    if (kind < HOT && old !== undefined) slot = old
    else {
      const contract = zipf(random, world.contracts)
      const count = world.slotsOf[contract] as number
      if (kind < HOT + NEW) world.slotsOf[contract] = count + 1
      slot = [contract, kind < HOT + NEW ? count : Math.floor(random() * count)]
    }
    picked.set(slot[0] * 2 ** 24 + slot[1], slot)
  }
  remember(hot, picked.values(), profile)
  return [...picked.values()].map(([contract, slot]) => ({
    address: addressOf(contract),
    key: slotKey(contract, slot),
    value: slotValue(contract, slot, number),
  }))
}

function pickAccounts({ world, random, hot, profile }: PickContext<number>, number: number): AccountChange[] {
  const picked = new Set<number>()
  while (picked.size < profile.accounts) {
    const kind = random()
    const old = hot[Math.floor(random() * hot.length)]
    if (kind < HOT && old !== undefined) picked.add(old)
    else if (kind < HOT + NEW_ACCOUNTS) picked.add(world.accounts++)
    else picked.add(Math.floor(random() * world.accounts))
  }
  remember(hot, picked, profile)
  return [...picked].map((account) => ({
    address: addressOf(account),
    after: {
      nonce: BigInt(number),
      balance: 10n ** 18n + BigInt(account),
      codeHash: account < world.contracts ? codeHashOf(account) : EMPTY_CODE,
    },
  }))
}

function remember<T>(hot: T[], picked: Iterable<T>, { slots }: Profile): void {
  hot.push(...picked)
  hot.splice(0, Math.max(0, hot.length - Math.round(HOT_KEPT_PER_SLOT * slots)))
}

function makeLog(world: World, random: () => number, bytes?: number): Log {
  const event = random() < 0.6 ? 0 : zipf(random, EVENTS)
  const party = (): Uint8Array =>
    concatBytes(new Uint8Array(12), addressOf(Math.floor(random() * world.accounts)))
  const drawParties = (): Uint8Array[] => {
    if (event === 0) return [party(), party()]
    return random() < 0.5 ? [party()] : []
  }
  const parties = drawParties()

  return {
    address: addressOf(zipf(random, world.contracts)),
    topics: [slotKey(0, event), ...parties],
    data: bytes === undefined ? slotValue(1, Math.floor(random() * 1e9), 0) : noise(random, bytes),
  }
}

/** Generates incompressible bytes. */
function noise(random: () => number, bytes: number): Uint8Array {
  const words = Uint32Array.from({ length: Math.ceil(bytes / 4) }, () => random() * 2 ** 32)
  return new Uint8Array(words.buffer, 0, bytes)
}

function receiptsOf(transactions: readonly Transaction[], logs: readonly Log[]): Receipt[] {
  const firstOf = (i: number): number => Math.ceil((i * logs.length) / transactions.length)
  return transactions.map(({ type }, i) => ({
    type,
    outcome: { status: 1 },
    cumulativeGasUsed: BigInt(i + 1) * 120_000n,
    logs: logs.slice(firstOf(i), firstOf(i + 1)),
  }))
}

/** Builds a call with some calldata. Its signature is never checked, because the frame carries the sender. */
function transaction(number: number, index: number, random: () => number): Transaction {
  const signature = (n: number, m: number): Uint8Array => trimZeros(slotKey(n, m))
  return decodeTransaction(
    encodeRlp([
      rlpOf(index),
      rlpOf(20_000_000_000n),
      rlpOf(200_000n),
      addressOf(Math.floor(random() * 1e6)),
      rlpOf(number),
      concatBytes(...Array.from({ length: Math.floor(random() * 8) }, (_, i) => slotValue(number, index, i))),
      rlpOf(27n),
      signature(number, index),
      signature(index, number),
    ]),
  )
}

function header(parentHash: BlockHash, number: number, logs: readonly Log[]): Header {
  return headerFromFields({
    parentHash,
    ommersHash: new Uint8Array(32),
    beneficiary: new Uint8Array(20),
    stateRoot: slotKey(2, number),
    transactionsRoot: new Uint8Array(32), // a placeholder, so that the scrub does not compare the roots
    receiptsRoot: slotKey(4, number),
    logsBloom: logsBloom(logs),
    difficulty: 0n,
    number,
    gasLimit: 60_000_000n,
    gasUsed: 30_000_000n,
    timestamp: 1_700_000_000 + 12 * number,
    extraData: new Uint8Array(),
    mixHash: new Uint8Array(32),
    nonce: new Uint8Array(8),
    baseFeePerGas: 7n,
    withdrawalsRoot: new Uint8Array(32),
  })
}
