import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { ACCOUNT_BYTES, type StateView } from '#ethereum/chain/state-view.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { bigintTo } from '#base/lib/bytes.ts'
import { makeDelta } from './delta-builder.ts'
import type { StateChanges } from './delta.ts'
import { LayeredState } from './layered-state.ts'
import { StagedState } from './staged-state.ts'

/** Few distinct keys and values, so that steps collide and undo each other. */
const FEW = [0n, 1n, 2n]
const few = fc.constantFrom(...FEW)
const word = (value: bigint): Uint8Array => bigintTo(value, 32)
const changes = fc
  .uniqueArray(
    fc.record({
      who: few,
      after: fc.option(fc.record({ nonce: few, balance: few, codeHash: few.map(word) }), { nil: undefined }),
      clears: fc.boolean(),
      slots: fc.uniqueArray(fc.tuple(few, few), { selector: ([key]) => key }),
    }),
    { selector: ({ who }) => who },
  )
  .map((drawn) => {
    const all = drawn.map((change) => ({ ...change, address: bigintTo(change.who, 20) }))
    const slots = all.flatMap(({ address, clears, slots: pairs }) =>
      pairs
        .filter(([, value]) => !clears || value !== 0n)
        .map(([key, value]) => ({ address, key: word(key), value: word(value) })),
    )
    const cleared = all.filter(({ clears }) => clears).map(({ address }) => address)
    return { accounts: all, slots, cleared, codes: [] }
  })

function stateOf(steps: readonly StateChanges[]): MapState {
  const state = new MapState()
  for (const each of steps) state.applyDelta(makeDelta(each))
  return state
}

function readAll(view: StateView): unknown[] {
  return FEW.map((who) => {
    const address = bigintTo(who, 20)
    const account = new Uint8Array(ACCOUNT_BYTES)
    const slots = FEW.map((key) => {
      const out = new Uint8Array(32).fill(9)
      return [view.slot(address, word(key), out), out]
    })
    return [view.account(address, account), account, slots]
  })
}

test('StagedState, its net changes and LayeredState match applying the changes one by one', async () => {
  await fc.assert(
    fc.property(changes, fc.array(changes, { maxLength: 4 }), (first, steps) => {
      const staged = new StagedState(stateOf([first]))
      for (const step of steps) staged.apply(step)
      const expected = readAll(stateOf([first, ...steps]))
      assert.deepEqual(readAll(staged), expected)
      const layered = new LayeredState(stateOf([first]))
      for (const step of steps) layered.apply(makeDelta(step))
      assert.deepEqual(readAll(layered), expected)
      assert.deepEqual(readAll(stateOf([first, staged.net()])), expected)
    }),
    { numRuns: 500 },
  )
})

test('StagedState.net omits values that end up unchanged', async () => {
  await fc.assert(
    fc.property(changes, (step) => {
      const withoutClears = { ...step, cleared: [] }
      const staged = new StagedState(stateOf([withoutClears]))
      staged.apply(withoutClears)
      const { accounts, slots } = staged.net()
      assert.equal(accounts.length + slots.length, 0)
    }),
  )
})
