/**
 * A reference model for property tests of the store. The model keeps the full state after every block and
 * computes a delta by comparing two states. Random commands run against both the store and the model, and all
 * readable data is compared after each command.
 */
import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { keccak256 as keccakWithoutWasm } from 'viem'
import type { AccountChange, Code, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintFrom, bigintTo, compareBytes, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { copyLog } from '#store/log-index/log-rows.ts'
import { slotsOf } from '#store/preimages.ts'
import { StateRootBuilder } from '#store/trie/compute-root.ts'
import { accountIn, encodeAccount, encodeSlot, Tag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { createChainBuilder, headerOf, makeAddress, withoutPreimages } from './frame-builder.ts'

const ADDRESSES = [makeAddress(1), makeAddress(0x100), makeAddress(0xff00_0000)]
const SLOTS = [bigintTo(0n, 32), bigintTo(1n, 32), bigintTo(2n ** 255n, 32)]
/** No code, short code, code of exactly one row, and code of several rows. */
const CODES: readonly (Code | undefined)[] = [
  undefined,
  makeCode(1, 40),
  makeCode(2, 1_888),
  makeCode(3, 5_000),
]
/**
 * The number of the genesis block. The store divides its history into ranges of blocks, one of which ends at
 * 127, so the commands cross that boundary.
 */
export const FIRST_NUMBER = 125

interface Account {
  readonly nonce: number
  readonly balance: bigint
  /** An index into `CODES`. */
  readonly code: number
}
interface State {
  /** The accounts, by index into `ADDRESSES`. */
  readonly accounts: Map<number, Account>
  /** The non-zero slots, by `address/slot`, where both are indexes. */
  readonly slots: Map<string, bigint>
}
interface Block {
  readonly made: Frame | Genesis
  readonly state: State
}

/** A random change of one account or one slot. `part` selects which of the fields apply. */
interface Edit {
  readonly address: number
  readonly account: Account | undefined
  readonly slot: number
  readonly value: bigint
  readonly part: 'account' | 'slot'
}
export type Command =
  | {
      readonly kind: 'apply'
      readonly edits: readonly Edit[]
      readonly clear: number | undefined
      readonly logs: number
      readonly hasPreimages: boolean
    }
  | { readonly kind: 'undo' }
  | { readonly kind: 'undoAndReapply' }
  | { readonly kind: 'failAfterApply' }
  | { readonly kind: 'prune'; readonly keep: number; readonly rowsMax: number }
  | { readonly kind: 'reopen' }

const edit: fc.Arbitrary<Edit> = fc.record({
  address: fc.nat(ADDRESSES.length - 1),
  account: fc.option(
    fc.record({
      nonce: fc.constantFrom(0, 1, 256),
      balance: fc.constantFrom(0n, 1n, 2n ** 200n),
      code: fc.nat(CODES.length - 1),
    }),
    { nil: undefined },
  ),
  slot: fc.nat(SLOTS.length - 1),
  value: fc.constantFrom(0n, 1n, 256n, 2n ** 256n - 1n),
  part: fc.constantFrom('account', 'slot', 'slot'),
})

export const command: fc.Arbitrary<Command> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('apply' as const),
      edits: fc.array(edit, { maxLength: 5 }),
      clear: fc.option(fc.nat(ADDRESSES.length - 1), { nil: undefined, freq: 3 }),
      logs: fc.nat(3),
      hasPreimages: fc.constantFrom(true, true, false),
    }),
  },
  { weight: 2, arbitrary: fc.constant({ kind: 'undo' as const }) },
  { weight: 1, arbitrary: fc.constant({ kind: 'undoAndReapply' as const }) },
  { weight: 1, arbitrary: fc.constant({ kind: 'failAfterApply' as const }) },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant('prune' as const),
      keep: fc.nat(5),
      rowsMax: fc.integer({ min: 1, max: 5 }),
    }),
  },
  { weight: 1, arbitrary: fc.constant({ kind: 'reopen' as const }) },
)

/** A store that can be closed and opened again on the same rows. */
export interface Subject {
  readonly open: () => Store
  readonly close: () => Promise<void>
}

/** Returns a block's changed keys in a form that two stores can compare. */
export function changesOf(storeView: StoreView, number: number) {
  const { keys, cleared, preimages } = storeView.changedBy(number)
  const wiped = cleared.map((account) => toHex(account))

  // No caller is shown the slots of a cleared account.
  const shown = keys.filter((key) => key[0] !== Tag.slot || !wiped.includes(toHex(accountIn(key))))
  const plain = preimages && Object.entries(preimages).map(([name, column]) => `${name} ${toHex(column)}`)
  return { keys: shown.map((key) => toHex(key)), wiped, plain: plain?.sort() }
}

export interface Outcome {
  /** The remaining frames of the chain, and their genesis. */
  readonly frames: readonly Frame[]
  readonly genesis: Genesis
  readonly identity: ReturnType<typeof createChainBuilder>['identity']
  readonly historyFrom: number
}

/** Runs the commands on the store and the model, and compares both after each command. */
export async function runAgainstModel(subject: Subject, commands: readonly Command[]): Promise<Outcome> {
  const model = new Model()
  let store = subject.open()
  store.initialise(model.builder.identity, model.builder.genesis)
  model.compare(store)

  for (const each of commands) {
    if (each.kind === 'reopen') {
      await subject.close()
      store = subject.open()
    } else {
      model.run(store, each)
    }
    model.compare(store)
  }

  return model.outcome()
}

/** The chain and its states, as a store must have them. */
export class Model {
  readonly builder = createChainBuilder({ number: FIRST_NUMBER, stateRoot: new StateRootBuilder().root() })
  /** The state after every block that was built, by the block's hash. */
  readonly #states = new Map<string, State>()
  #blocks: Block[] = [{ made: this.builder.genesis, state: { accounts: new Map(), slots: new Map() } }]
  #historyFrom = FIRST_NUMBER
  #sequence = 1
  /** The number of blocks built so far, which makes each block's hash unique. */
  #built = 0
  #hasHashedFrames = false

  run(store: Store, each: Exclude<Command, { kind: 'reopen' }>): void {
    switch (each.kind) {
      case 'apply':
        return this.#apply(store, each)
      case 'undo':
        this.#undo(store)
        return
      case 'undoAndReapply': {
        const undone = this.#undo(store)
        if (undone === undefined) return
        this.commit(store, (writer) => writer.apply(undone.frame))
        this.#blocks.push({ made: undone.frame, state: undone.state })
        return
      }
      case 'failAfterApply':
        assert.throws(
          () =>
            store.commit((writer) => {
              writer.apply(this.builder.next({ parent: this.#head().made, extra: 'never', logs: [[]] }))
              throw new Error('failed')
            }),
          /failed/,
        )
        return
      case 'prune':
        return this.#prune(store, each.keep, each.rowsMax)
    }
  }

  compare(store: Store): void {
    const storeView = store.view()
    assert.equal(storeView.sequence, this.#sequence)
    assert.equal(storeView.historyFrom, this.#historyFrom)
    assert.equal(storeView.heads.head.number, this.#head().number)

    for (const { made } of this.#blocks) {
      compareChain(storeView, made)
      const { number } = headerOf(made)
      if (number >= this.#historyFrom) this.compareAt(storeView, number)
    }

    assert.equal(storeView.header(this.#head().number + 1), undefined)
    assert.equal(storeView.hashAt(FIRST_NUMBER - 1), undefined)
    storeView.release()
  }

  /** Compares the state after a block of any store that has applied the model's frames. */
  compareAt(storeView: StoreView, number: number): void {
    const hash = storeView.hashAt(number) as string
    const state = number === FIRST_NUMBER ? (this.#blocks[0] as Block).state : this.#states.get(hash)
    assert.ok(state !== undefined, `block ${number} is one of the model's`)

    compareState(storeView, number, state)
    compareSlotKeys(storeView, number, { state, hasHashedFrames: this.#hasHashedFrames })
  }

  outcome(): Outcome {
    const frames = this.#blocks.map(({ made }) => made).filter((made) => 'block' in made)
    const { genesis, identity } = this.builder
    return { frames, genesis, identity, historyFrom: this.#historyFrom }
  }

  #head(): Block & { readonly number: number } {
    const block = this.#blocks.at(-1) as Block
    return { ...block, number: headerOf(block.made).number }
  }

  commit(store: Store, change: Parameters<Store['commit']>[0]): void {
    this.#sequence += 1
    assert.equal(store.commit(change), this.#sequence)
  }

  #apply(store: Store, { edits, clear, logs, hasPreimages }: Extract<Command, { kind: 'apply' }>): void {
    const before = this.#head().state
    const after: State = { accounts: new Map(before.accounts), slots: new Map(before.slots) }
    for (const each of edits) applyEdit(after, each)
    if (clear !== undefined) after.accounts.delete(clear)

    // Remove the slots of accounts that no longer exist. An account that had slots before the block counts as
    // cleared.
    const cleared = new Set<number>()
    for (const key of [...before.slots.keys(), ...after.slots.keys()]) {
      if (after.accounts.has(addressOf(key))) continue
      after.slots.delete(key)
      if (before.slots.has(key)) cleared.add(addressOf(key))
    }

    const plain = this.builder.next({
      parent: this.#head().made,
      ...difference(before, after, cleared),
      cleared: [...cleared].map((i) => ADDRESSES[i] as Uint8Array),
      logs: someLogs(logs),
      extra: `${this.#built++}`,
      stateRoot: rootOf(after),
    })
    const frame = hasPreimages ? plain : withoutPreimages(plain)
    this.#hasHashedFrames ||= frame !== plain

    this.commit(store, (writer) => writer.apply(frame))
    this.#blocks.push({ made: frame, state: after })
    this.#states.set(frame.block.header.hash, after)
  }

  /** Undoes the head block and returns it. At the end of the history it expects a fault, and returns undefined. */
  #undo(store: Store): { frame: Frame; state: State } | undefined {
    if (this.#head().number <= this.#historyFrom) {
      assert.throws(
        () => store.commit((writer) => void writer.undo()),
        (error) => faultCode(error) === 'replica/reorg-too-deep',
      )
      return undefined
    }

    let undone: Frame | undefined
    this.commit(store, (writer) => {
      undone = writer.undo()
    })

    const block = this.#blocks.pop()
    assert.deepEqual(undone, block?.made)
    assert.ok(undone !== undefined && block !== undefined)
    assert.deepEqual(deltaHash(undone.delta), undone.deltaHash)
    return { frame: undone, state: block.state }
  }

  #prune(store: Store, keep: number, rowsMax: number): void {
    const target = Math.max(FIRST_NUMBER, this.#head().number - keep)
    for (let done = false; !done;) {
      this.commit(store, (writer) => {
        done = writer.pruneHistory(target, rowsMax)
      })
    }
    this.#historyFrom = Math.max(this.#historyFrom, target)
  }
}

function applyEdit(state: State, { part, address, account, slot, value }: Edit): void {
  if (part === 'account') {
    if (account === undefined) state.accounts.delete(address)
    else state.accounts.set(address, account)
    return
  }

  if (value === 0n) {
    state.slots.delete(`${address}/${slot}`)
    return
  }

  // Create the account too if it does not exist, because a slot needs one.
  state.slots.set(`${address}/${slot}`, value)
  if (!state.accounts.has(address)) state.accounts.set(address, account ?? { nonce: 1, balance: 0n, code: 0 })
}

function rootOf({ accounts, slots }: State): Uint8Array {
  const entry = (address: number, slot: Uint8Array, value: Uint8Array) => ({
    account: keccak256(ADDRESSES[address] as Uint8Array),
    slot,
    value,
  })
  const entries = [
    ...[...accounts].map(([i, { nonce, balance, code }]) =>
      entry(
        i,
        new Uint8Array(0),
        encodeAccount(bigintTo(BigInt(nonce), 8), bigintTo(balance, 32), codeHash(code)),
      ),
    ),
    ...[...slots].map(([key, value]) =>
      entry(
        addressOf(key),
        keccak256(SLOTS[Number(key.split('/')[1])] as Uint8Array),
        encodeSlot(bigintTo(value, 32)),
      ),
    ),
  ]

  const builder = new StateRootBuilder()
  for (const one of entries.sort(
    (a, b) => compareBytes(a.account, b.account) || compareBytes(a.slot, b.slot),
  ))
    builder.add(one)
  return builder.root()
}

function addressOf(key: string): number {
  return Number(key.split('/')[0])
}

/** Computes the changes between two states. It omits the slots of the accounts in `cleared`. */
function difference(
  before: State,
  after: State,
  cleared: ReadonlySet<number>,
): { accounts: AccountChange[]; slots: SlotChange[]; codes: Code[] } {
  const accounts: AccountChange[] = []
  const codes = new Map<string, Code>()
  ADDRESSES.forEach((address, i) => {
    const was = before.accounts.get(i)
    const is = after.accounts.get(i)
    if (was?.nonce === is?.nonce && was?.balance === is?.balance && was?.code === is?.code) return

    accounts.push({
      address,
      after: is && { nonce: BigInt(is.nonce), balance: is.balance, codeHash: codeHash(is.code) },
    })
    const code = is === undefined || is.code === was?.code ? undefined : CODES[is.code]
    if (code !== undefined) codes.set(toHex(code.hash), code)
  })

  const slots: SlotChange[] = []
  ADDRESSES.forEach((address, i) =>
    SLOTS.forEach((key, j) => {
      const was = before.slots.get(`${i}/${j}`) ?? 0n
      const is = after.slots.get(`${i}/${j}`) ?? 0n
      if (!cleared.has(i) && is !== was) slots.push({ address, key, value: bigintTo(is, 32) })
    }),
  )

  return { accounts, slots, codes: [...codes.values()] }
}

function compareState(storeView: StoreView, number: number, state: State): void {
  const view = storeView.stateAt(number)
  const out = new Uint8Array(72)
  ADDRESSES.forEach((address, i) => {
    const account = state.accounts.get(i)
    assert.equal(view.account(address, out), account === undefined ? Lookup.absent : Lookup.found)
    if (account !== undefined) {
      assert.deepEqual(
        out,
        concatBytes(
          bigintTo(BigInt(account.nonce), 8),
          bigintTo(account.balance, 32),
          codeHash(account.code),
        ),
      )
      const code = CODES[account.code]
      if (code !== undefined) assert.deepEqual(view.code(code.hash), code.code)
    }

    SLOTS.forEach((slot, j) => {
      const value = state.slots.get(`${i}/${j}`)
      assert.equal(view.slot(address, slot, out), value === undefined ? Lookup.absent : Lookup.found)
      assert.equal(bigintFrom(out.subarray(0, 32)), value ?? 0n)
    })
  })
}

/**
 * Checks that the store lists every slot by its hash. It must also list each by its unhashed key, unless it
 * reports that it lacks some of the account's, which only a frame without preimages may cause.
 */
function compareSlotKeys(
  storeView: StoreView,
  number: number,
  { state, hasHashedFrames }: { readonly state: State; readonly hasHashedFrames: boolean },
): void {
  const view = storeView.stateAt(number)
  ADDRESSES.forEach((address, i) => {
    const slots = SLOTS.filter((_, j) => state.slots.has(`${i}/${j}`))
    assert.equal(view.hasStorage?.(address), slots.length > 0)
    assert.deepEqual(
      [...(view.slotKeys?.(address) ?? [])].map(({ hash }) => toHex(hash)).sort(),
      slots.map((slot) => toHex(keccak256(slot))).sort(),
    )

    const account = keccak256(address)
    if (storeView.hasHashOnlySlots(account, number)) {
      assert.ok(hasHashedFrames && slots.length > 0)
      return
    }
    const listed = storeView.plainSlots(slotsOf(account)).map((key) => toHex(key, 32))
    for (const slot of slots) assert.ok(listed.includes(toHex(slot)))
  })
}

/** Checks that the store returns a block's header, body, transactions and logs as they were applied. */
function compareChain(storeView: StoreView, made: Frame | Genesis): void {
  const header = headerOf(made)
  const { number } = header
  assert.equal(storeView.hashAt(number), header.hash)
  assert.equal(storeView.numberOf(header.hash), number)
  assert.deepEqual(storeView.header(number), header)
  if (!('block' in made)) return

  const hash = new Uint8Array(32)
  const head = storeView.heads.head.number
  assert.equal(storeView.stateAt(head).blockHash(number, hash), Lookup.found)
  assert.deepEqual(hash, fromHex(header.hash))

  const { size: _size, ...block } = storeView.block(number) ?? { size: 0 }
  assert.deepEqual(block, made.block)
  made.block.transactions.forEach((transaction, index) => {
    assert.deepEqual(storeView.transaction(transaction.hash), { number, index })
  })

  const logs: unknown[] = []
  storeView.logs(number, (log) => {
    const { transactionIndex, logIndex } = log
    logs.push({ ...copyLog(log), transactionIndex, logIndex })
    return true
  })
  const expected = made.receipts.flatMap((receipt, transactionIndex) =>
    receipt.logs.map((log) => ({ ...log, transactionIndex })),
  )
  assert.deepEqual(
    logs,
    expected.map((log, logIndex) => ({ ...log, logIndex })),
  )
}

/**
 * Returns the logs of up to three transactions: an empty log, a log of exactly one row, and a log of several
 * rows.
 */
function someLogs(transactions: number): { address: Uint8Array; topics: Uint8Array[]; data: Uint8Array }[][] {
  const sizes = [0, 1_888 - 25 - 32, 4_000]
  return Array.from({ length: transactions }, (_, i) =>
    sizes.slice(i).map((size) => ({
      address: makeAddress(i),
      topics: [new Uint8Array(32).fill(i)],
      data: new Uint8Array(size).fill(size & 255),
    })),
  )
}

function codeHash(code: number): Uint8Array {
  return CODES[code]?.hash ?? fromHex(EMPTY_CODE_HASH)
}

function makeCode(seed: number, length: number): Code {
  const code = new Uint8Array(length).fill(seed)
  return { hash: keccakWithoutWasm(code, 'bytes'), code }
}
