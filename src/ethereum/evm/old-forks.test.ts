import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { accountAt, makeDelta, slotAt } from '#ethereum/chain/delta/delta-builder.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import type { Fork, Rules } from '#ethereum/chain/fork/rules.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { NO_ROWS, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import type { TrieRows } from '#ethereum/chain/trie/rows.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { type ExecutedBlock, executeBlock } from './block/execute-block.ts'
import { balanceOf } from './pre-check.ts'
import { code } from './testing/bytecode.ts'
import { address, createWorld, nextBlock, type World, type WorldTransaction } from './testing/world.ts'
import { stateBeforeTransaction } from './trace/block-session.ts'

const ETHER = 10n ** 18n
const sender = address(1)

function trieOf(world: World): TrieRows {
  const { accounts, slots } = world.view.contents()
  const trie = stagedRows(NO_ROWS)
  const codes = accounts.flatMap(({ after }) => {
    const found = after && world.view.codes.get(toHex(after.codeHash))
    return found ? [{ hash: after.codeHash, code: found }] : []
  })
  updateStateTrie(trie, makeDelta({ accounts, slots, codes, cleared: [] }))
  return trie
}

/** Executes and applies a block. Gas is free, so balances are easy to predict. */
function execute(
  world: World,
  transactions: readonly WorldTransaction[],
  { rules = world.rules, pace = unpaced }: { readonly rules?: Rules; readonly pace?: Pace } = {},
): ExecutedBlock {
  const block = nextBlock(world, transactions)
  const legacy = {
    ...block,
    transactions: block.transactions.map((t) => ({
      ...t,
      type: 0 as const,
      gasPrice: 0n,
      chainId: undefined,
    })),
    withdrawals: undefined,
  }
  const outcome = executeBlock(legacy as never, rules, world.view, { trie: trieOf(world), pace })
  if (outcome.kind === 'rejected') assert.fail(outcome.reason)
  return outcome
}
function accountsOf(delta: Delta) {
  return new Map(
    Array.from({ length: delta.accounts.count }, (_, i) => {
      const { address: who, after } = accountAt(delta, i)
      return [toHex(who), after] as const
    }),
  )
}

test('receipts before Byzantium contain the intermediate state root', () => {
  for (const fork of ['homestead', 'tangerine', 'spuriousDragon'] satisfies Fork[]) {
    const store = code('0 CALLDATALOAD 7 SSTORE STOP')
    const world = createWorld({ 1: { balance: ETHER }, 2: { code: store } }, fork)
    const transactions = [5, 6, 0].map((value, nonce) => ({
      from: sender,
      nonce,
      to: address(2),
      data: fromHex(`0x${value.toString(16).padStart(64, '0')}`),
    }))
    const { receipts } = execute(world, transactions)
    transactions.forEach((transaction, i) => {
      world.view.applyDelta(withoutReward(execute(world, [transaction]).delta, fork))
      const { accounts, slots } = world.view.contents()
      const outcome = receipts[i]?.outcome ?? assert.fail()
      assert.ok('stateRoot' in outcome)
      assert.equal(toHex(outcome.stateRoot), toHex(stateRoot(accounts, slots)), `${fork}, transaction ${i}`)
    })
  }
})

/** The changes of the transaction alone. Before EIP-161, its zero fee creates an empty account. */
function withoutReward(delta: Delta, fork: Fork): Delta {
  const rewarded = toHex(address(0xfee))
  const empty = { nonce: 0n, balance: 0n, codeHash: fromHex(EMPTY_CODE_HASH) }
  const accounts = [...accountsOf(delta)].flatMap(([who, after]) => {
    if (who !== rewarded) return [{ address: fromHex(who), after }]
    return fork === 'spuriousDragon' ? [] : [{ address: fromHex(who), after: empty }]
  })
  const slots = Array.from({ length: delta.slots.count }, (_, i) => slotAt(delta, i))
  return makeDelta({ accounts, slots, cleared: [], codes: [] })
}

test('touching an existing empty account deletes it from Spurious Dragon on (EIP-161)', () => {
  const touch = (fork: Fork) => {
    const world = createWorld({ 1: { balance: ETHER }, 5: {} }, fork)
    assert.ok(world.view.accounts.has(toHex(address(5))), 'a genesis may hold an empty account')
    return accountsOf(execute(world, [{ from: sender, nonce: 0, to: address(5) }]).delta)
  }
  assert.ok(!touch('tangerine').has(toHex(address(5))), 'it stays as it is')
  for (const fork of ['spuriousDragon', 'byzantium', 'istanbul'] satisfies Fork[]) {
    const accounts = touch(fork)
    assert.ok(accounts.has(toHex(address(5))) && accounts.get(toHex(address(5))) === undefined, fork)
  }
})

test('touching a non-existent account creates it only before Spurious Dragon', () => {
  const touch = (fork: Fork) => {
    const world = createWorld({ 1: { balance: ETHER } }, fork)
    return accountsOf(execute(world, [{ from: sender, nonce: 0, to: address(5) }]).delta).get(
      toHex(address(5)),
    )
  }
  assert.equal(touch('homestead')?.balance, 0n)
  assert.equal(touch('spuriousDragon'), undefined)
})

test('block rewards are 5, 3 and 2 ether plus 1/32 per ommer, and ommer rewards fall with age', () => {
  for (const [fork, reward] of [
    ['homestead', 5n],
    ['byzantium', 3n],
    ['constantinople', 2n],
  ] as const) {
    const world = createWorld({}, fork)
    const block = nextBlock(world, [])
    const ommer = { ...world.header, beneficiary: address(7), number: block.header.number - 2 }
    const { withdrawals: _none, ...rest } = block
    const outcome = executeBlock({ ...rest, ommers: [ommer] }, world.rules, world.view, {
      trie: trieOf(world),
    })
    assert.ok(outcome.kind === 'executed')
    const accounts = accountsOf(outcome.delta)
    assert.equal(accounts.get(toHex(address(0xfee)))?.balance, (reward * ETHER * 33n) / 32n, fork)
    assert.equal(accounts.get(toHex(address(7)))?.balance, (reward * ETHER * 6n) / 8n, fork)
  }
})

test('the DAO fork moves the drained balances to the refund contract before the first transaction', () => {
  const drained = fromHex('0xd4fe7bc31cedb7bfb8a345f31e668033056b2728')
  const refunds = '0xbf4ed7b27f1d666546e30d74d50d173d20bca754'
  const world = createWorld({ 1: { balance: ETHER } }, 'homestead')
  world.view.accounts.set(toHex(drained), {
    nonce: 3n,
    balance: 40n,
    codeHash: fromHex(EMPTY_CODE_HASH),
  })
  const transaction = { from: sender, nonce: 0, to: address(9), value: 1n }
  const fork: Rules = { ...world.rules, fork: 'dao', isDaoFork: true }
  const { delta, receipts } = execute(world, [transaction], { rules: fork })
  const accounts = accountsOf(delta)
  assert.deepEqual([accounts.get(toHex(drained))?.balance, accounts.get(toHex(drained))?.nonce], [0n, 3n])
  assert.equal(accounts.get(refunds)?.balance, 40n)
  assert.equal(accounts.size, 116 + 1 + 3, 'non-existent accounts are created, as in geth')
  assert.ok('stateRoot' in (receipts[0]?.outcome ?? {}))
  const before = execute(world, [transaction], { rules: { ...world.rules, fork: 'dao' } })
  assert.ok(!accountsOf(before.delta).has(toHex(drained)), 'blocks after it move nothing')

  const block = { header: world.header, transactions: [], senders: [] }
  const replayed = stateBeforeTransaction({ block, rules: fork, view: world.view, pace: unpaced }, 0)
  assert.ok(!('reason' in replayed))
  assert.equal(balanceOf(fromHex(refunds), replayed.view), 40n, 'a trace of the block starts after the move')
})

test('a throwing pace callback aborts an old-fork block within a transaction and leaves no changes', () => {
  const world = createWorld({ 1: { balance: ETHER }, 2: { code: code('JUMPDEST 0 JUMP') } }, 'frontier')
  const endless = { from: sender, nonce: 0, to: address(2), gas: 10_000_000n }
  const over = new Error('nobody waits for it')
  let looks = 0
  const pace = (): void => {
    if (++looks === 10) throw over
  }
  assert.throws(() => execute(world, [endless], { pace }), over)
  const { receipts } = execute(world, [{ from: sender, nonce: 0, to: address(5) }])
  assert.equal(receipts.length, 1)
})
