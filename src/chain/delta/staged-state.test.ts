import assert from 'node:assert/strict'
import test from 'node:test'
import fc from 'fast-check'
import { ACCOUNT_BYTES, type StateView } from '#chain/state-view.ts'
import { MapState } from '#evm/testing/map-state.ts'
import { bigintTo } from '#lib/bytes.ts'
import { makeDelta } from './delta-builder.ts'
import type { Delta } from './delta.ts'
import { StagedState } from './staged-state.ts'

/** Few distinct keys and values, so that steps collide and undo each other. */
const FEW = [0n, 1n, 2n]
const few = fc.constantFrom(...FEW)
const word = (value: bigint): Uint8Array => bigintTo(value, 32)
const delta = fc
  .uniqueArray(
    fc.record({
      who: few,
      after: fc.option(fc.record({ nonce: few, balance: few, codeHash: few.map(word) }), { nil: undefined }),
      clears: fc.boolean(),
      slots: fc.uniqueArray(fc.tuple(few, few), { selector: ([key]) => key }),
    }),
    { selector: ({ who }) => who },
  )
  .map((changes) => {
    const all = changes.map((change) => ({ ...change, address: bigintTo(change.who, 20) }))
    const slots = all.flatMap(({ address, clears, slots: pairs }) =>
      pairs
        .filter(([, value]) => !clears || value !== 0n)
        .map(([key, value]) => ({ address, key: word(key), value: word(value) })),
    )
    const cleared = all.filter(({ clears }) => clears).map(({ address }) => address)
    return makeDelta({ accounts: all, slots, cleared, codes: [] })
  })

function stateOf(deltas: readonly Delta[]): MapState {
  const state = new MapState()
  for (const each of deltas) state.applyDelta(each)
  return state
}

function readAll(view: StateView): unknown[] {
  return FEW.map((who) => {
    const [address, account] = [bigintTo(who, 20), new Uint8Array(ACCOUNT_BYTES)]
    const slots = FEW.map((key) => {
      const out = new Uint8Array(32).fill(9)
      return [view.slot(address, word(key), out), out]
    })
    return [view.account(address, account), account, slots]
  })
}

test('StagedState and its net delta match applying the deltas one by one', () => {
  fc.assert(
    fc.property(delta, fc.array(delta, { maxLength: 4 }), (first, steps) => {
      const staged = new StagedState(stateOf([first]))
      for (const step of steps) staged.apply(step)
      const expected = readAll(stateOf([first, ...steps]))
      assert.deepEqual(readAll(staged), expected)
      assert.deepEqual(readAll(stateOf([first, staged.net()])), expected)
    }),
    { numRuns: 500 },
  )
})

test('StagedState.net omits values that end up unchanged', () => {
  fc.assert(
    fc.property(delta, (step) => {
      const withoutClears = { ...step, cleared: new Uint8Array(0) }
      const staged = new StagedState(stateOf([withoutClears]))
      staged.apply(withoutClears)
      const { accounts, slots } = staged.net()
      assert.equal(accounts.count + slots.count, 0)
    }),
  )
})
