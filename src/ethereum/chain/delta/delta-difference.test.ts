import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { firstDifference } from './delta-difference.ts'

const address = (n: number) => new Uint8Array(20).fill(n)
const word = (n: number) => new Uint8Array(32).fill(n)

/** Balances by account, and values by slot of account 1. */
function deltaOf(balances: Record<number, bigint>, slots: Record<number, number>) {
  return createChainBuilder({}).next({
    accounts: Object.entries(balances).map(([n, balance]) => ({
      address: address(Number(n)),
      after: { nonce: 0n, balance, codeHash: word(9) },
    })),
    slots: Object.entries(slots).map(([n, value]) => ({
      address: address(1),
      key: word(Number(n)),
      value: word(value),
    })),
  }).delta
}

test('firstDifference reports a differing account, even if only one delta has it, before any slot', () => {
  const one = deltaOf({ 1: 5n, 3: 5n }, { 1: 1, 2: 2 })
  const text = (other: typeof one): string =>
    Object.values(firstDifference(one, other) ?? {})
      .flat()
      .join(' / ')
  assert.equal(text(one), '')
  assert.match(
    text(deltaOf({ 1: 5n, 2: 7n, 3: 5n }, {})),
    /^the account 0x(02)+ \/ no change \/ nonce 0, balance 7,/,
  )
  const { preimages: _, ...hashed } = deltaOf({ 1: 5n, 2: 7n, 3: 5n }, { 1: 1, 2: 2 })
  assert.match(text(hashed), /^the account with address hash 0x\w{64} \/ no change \/ nonce 0, balance 7,/)
  assert.match(
    text(deltaOf({ 1: 5n, 3: 5n }, { 1: 1, 2: 4 })),
    /^the storage of 0x(01)+ at slot 0x(02)+ \/ 0x(02)+ \/ 0x(04)+$/,
  )
})
