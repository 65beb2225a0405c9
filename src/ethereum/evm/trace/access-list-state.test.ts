/** Compares the state that a block's access list gives with the state that a replay reaches. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { Wallet } from 'ethers'
import '#test/support/wasm.ts'
import { AccessListState } from '#ethereum/chain/delta/block-access-list.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { createdAddress } from '#ethereum/chain/transaction/sender.ts'
import { frameOf } from '#ethereum/evm/block/derive-block.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { code, deploying } from '#ethereum/evm/testing/bytecode.ts'
import {
  address,
  createWorld,
  nextBlock,
  type World,
  type WorldTransaction,
} from '#ethereum/evm/testing/world.ts'
import { bigintTo, fromHex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { stateBeforeTransaction } from './block-session.ts'

const TRANSACTIONS = 150
const from = address(1)
const authority = new Wallet(`0x${'11'.repeat(32)}`)
const COUNTER = code('0 SLOAD 1 ADD 0 SSTORE')
const ACCOUNTS = {
  1: { balance: 10n ** 22n },
  2: { code: COUNTER },
  // Toggles the slot that the call's data names.
  3: { code: code('0 CALLDATALOAD DUP1 SLOAD ISZERO SWAP1 SSTORE'), storage: { 0: 1n, 128: 1n } },
  4: { code: code('CALLER SELFDESTRUCT'), storage: { 0: 77n }, balance: 5n },
  5: { code: code('1 0 SSTORE 0 0 REVERT') },
  6: {},
}
const SLOTS = [0n, 1n, 127n, 128n, 256n, 2n ** 255n].map((key) => bigintTo(key, 32))
const INIT_CODES = [deploying(COUNTER), code('1 0 SSTORE CALLER SELFDESTRUCT'), code('ADDRESS SELFDESTRUCT')]

for (const seed of [1, 2, 3])
  test(`the access list gives the state before each transaction, as a replay does (seed ${seed})`, () => {
    const world = createWorld(ACCOUNTS, 'amsterdam')
    const { transactions, targets } = drawTransactions(seed)
    const { block, accessList = assert.fail('the frame has no list') } = frameWith(world, transactions)
    const addresses = [...targets, from, block.header.beneficiary]

    for (let index = 0; index <= TRANSACTIONS; index++) {
      const replayed = stateBeforeTransaction({ ...world, block, pace: unpaced }, index)
      assert.ok('view' in replayed && !replayed.hasInvalid)
      const listed = new AccessListState(world.view, accessList, index)
      assert.deepEqual(describe(listed, addresses), describe(replayed.view, addresses), `before ${index}`)
    }
  })

test('a frame has no access list if its block removes an empty account, which the list would not show', () => {
  const world = createWorld(ACCOUNTS, 'amsterdam')
  const touch = { from, nonce: 0, to: address(6) }
  assert.equal(frameWith(world, [touch]).accessList, undefined)
  assert.equal(frameWith(world, [touch, { ...touch, nonce: 1, value: 1n }]).accessList, undefined)
})

test('an account that the parent state lacks is missing, although the list has some of its fields', () => {
  const world = createWorld(ACCOUNTS, 'amsterdam')
  const { accessList = assert.fail() } = frameWith(world, [{ from, nonce: 0, to: address(2) }])
  const missing = () => Lookup.missing
  const parent = { account: missing, slot: missing, blockHash: missing, code: () => undefined }
  const listed = new AccessListState(parent, accessList, 1)
  assert.equal(listed.account(from, new Uint8Array(ACCOUNT_BYTES)), Lookup.missing)
})

function frameWith({ view, ...world }: World, transactions: readonly WorldTransaction[]) {
  const withdrawal = { index: 0n, validatorIndex: 0n, address: address(7), amount: 1n }
  const block = nextBlock({ view, ...world }, transactions, [withdrawal])
  const executed = executeBlock(block, world.rules, view)
  if (executed.kind === 'rejected') assert.fail(executed.reason)
  return frameOf(block, executed, { view, source: 'execute' })
}

/** Draws calls, creations at funded addresses that may destroy themselves, and changes of a delegation. */
function drawTransactions(seed: number) {
  const prng = createPrng(seed)
  const targets = [...[2, 3, 4, 5, 7].map(address), fromHex(authority.address.toLowerCase())]
  const transactions: WorldTransaction[] = []
  const add = (fields: Omit<WorldTransaction, 'from' | 'nonce'>) =>
    transactions.push({ from, nonce: transactions.length, gas: 2_000_000n, ...fields })

  let delegations = 0
  while (transactions.length < TRANSACTIONS) {
    const call = { to: prng.pick(targets), data: prng.pick(SLOTS), value: prng.pick([0n, 1n]) }
    if (prng.chance(0.1) && transactions.length + 1 < TRANSACTIONS) {
      const created = createdAddress(from, BigInt(transactions.length + 1))
      targets.push(created)
      add({ to: created, value: call.value })
      add({ data: prng.pick(INIT_CODES) })
    } else if (prng.chance(0.1)) {
      const delegate = prng.pick([address(2), address(3), new Uint8Array(20)])
      add({ ...call, authorizations: [authorize(delegate, BigInt(delegations++))] })
    } else add(call)
  }
  return { transactions, targets }
}

function authorize(delegate: Uint8Array, nonce: bigint) {
  const { r, s, yParity } = authority.authorizeSync({
    address: toHex(delegate),
    chainId: 1n,
    nonce,
  }).signature
  return { chainId: 1n, address: delegate, nonce, yParity, r: BigInt(r), s: BigInt(s) }
}

function describe(view: StateView, addresses: readonly Uint8Array[]): unknown[] {
  const record = new Uint8Array(ACCOUNT_BYTES)
  const value = new Uint8Array(32)
  return addresses.map((who) => {
    const isFound = view.account(who, record) === Lookup.found
    const slots = SLOTS.map((key) => `${view.slot(who, key, value)} ${toHex(value)}`)
    const bytecode = isFound ? view.code(record.subarray(40)) : undefined
    return [toHex(who), isFound && toHex(record), toHex(bytecode ?? new Uint8Array()), slots.join()]
  })
}
