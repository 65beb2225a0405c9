import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { sealBlock } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { deriveUnproven } from './derive-unproven.ts'
import { recordPrestate, decodePrestate } from './prestate.ts'

const COUNT = code('1 SLOAD CALLVALUE ADD 1 SSTORE 1 NUMBER SUB BLOCKHASH 2 SSTORE STOP')
const worldWith = (count: bigint) =>
  createWorld({ 1: { balance: 10n ** 18n }, 2: { code: COUNT, storage: { 1: count } } })
const world = worldWith(7n)
const block = sealBlock(nextBlock(world, [{ from: address(1), nonce: 0, to: address(2), value: 5n }]), world)

test('a recorded prestate suffices to execute the block in one run, even if the recording EVM had cached the code', () => {
  const { rows, delta } = recordPrestate(block, world.rules, worldWith(7n).view)
  dropInstances()
  assert.partialDeepStrictEqual(deriveUnproven(block, world.rules, decodePrestate(rows)), {
    frame: { delta },
  })
})

test('recordPrestate throws if the state yields different receipts', () => {
  assert.throws(() => recordPrestate(block, world.rules, worldWith(0n).view), {
    code: 'state-sync/block-mismatch',
  })
})

test('a contract that is destroyed before Cancun is cleared, although a prestate does not show its storage', () => {
  const mortal = () =>
    createWorld(
      { 1: { balance: 10n ** 18n }, 2: { code: code('CALLER SELFDESTRUCT'), storage: { 1: 1n } } },
      'shanghai',
    )
  const old = mortal()
  const destroying = sealBlock(nextBlock(old, [{ from: address(1), nonce: 0, to: address(2) }]), old)
  const partial = Object.assign(mortal().view, { hasStorage: undefined })
  const { rows, delta } = recordPrestate(destroying, old.rules, partial)
  assert.deepEqual(delta.preimages?.cleared, address(2))
  assert.partialDeepStrictEqual(deriveUnproven(destroying, old.rules, decodePrestate(rows)), {
    frame: { delta },
  })
})
