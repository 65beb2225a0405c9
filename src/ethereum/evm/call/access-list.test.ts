import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld, type World } from '#ethereum/evm/testing/world.ts'
import { bigintFrom, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { findAccessList } from './access-list.ts'
import { type CallInput, createCallRunner } from './call.ts'
import { complete } from '#base/lib/steps.ts'

const caller = createCallRunner()

function accessOf(world: World, input: CallInput) {
  const context = { ...world, gasMax: 50_000_000n, pace: unpaced }
  const { accessList, outcome } = complete(findAccessList(caller, { from: address(1), ...input }, context))
  const list = accessList.map((item) => [toHex(item.address), item.storageKeys.map(bigintFrom)])
  return { list, outcome }
}

test('findAccessList lists touched keys, except for accounts that are always warm', () => {
  const balances = `0x${toHex(address(3)).slice(2)} BALANCE POP CALLER BALANCE POP 4 BALANCE POP`
  const world = createWorld({ 2: { code: code(`7 SLOAD POP ${balances}`) } })
  assert.deepEqual(accessOf(world, { to: address(2) }).list, [
    [toHex(address(2)), [7n]],
    [toHex(address(3)), []],
  ])
})

test('findAccessList converges when warming a slot changes the code path', () => {
  // Reads slot 1, and slot 9 too if that cost less than 1,000 gas. `.10` is LT, and 0 stands for the last byte.
  const bytes = code('GAS 1 SLOAD POP GAS SWAP1 SUB 1000 SWAP1 .10 ISZERO 0 JUMPI 9 SLOAD POP JUMPDEST')
  bytes[bytes.indexOf(0x57) - 1] = bytes.length - 1
  const world = createWorld({ 2: { code: bytes } })
  const { list, outcome } = accessOf(world, { to: address(2) })
  assert.deepEqual(list, [[toHex(address(2)), [1n, 9n]]])
  assert.equal(outcome.kind, 'returned')
})

test('findAccessList returns a list for a call that reverts', () => {
  const world = createWorld({ 2: { code: code('5 SLOAD POP 0 0 REVERT') } })
  const { list, outcome } = accessOf(world, { to: address(2) })
  assert.deepEqual([list, outcome.kind], [[[toHex(address(2)), [5n]]], 'reverted'])
})

test('findAccessList rejects a call whose gas does not cover the list', () => {
  const world = createWorld({ 2: { code: code('5 SLOAD') } })
  const { outcome } = accessOf(world, { to: address(2), gas: 24_000n })
  assert.equal(outcome.kind === 'rejected' && outcome.cause, 'intrinsicGas')
})
