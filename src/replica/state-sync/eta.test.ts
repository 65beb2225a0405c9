import assert from 'node:assert/strict'
import { test } from 'node:test'
import { END_KEY, type Entry, keyOf, NO_SLOT } from '#store/base-state/entries.ts'
import { EtaEstimator } from './eta.ts'

const HASHES = Array.from({ length: 256 }, (_, i) => new Uint8Array(32).with(0, i))

/**
 * Simulates a sync at one leaf per second, in which one contract has as many slots as there are accounts.
 * Returns the estimate's error in seconds after each leaf.
 */
function errors(contract: number, estimate = new EtaEstimator()): number[] {
  const all = HASHES.flatMap((account, i) =>
    [NO_SLOT, ...(i === contract ? HASHES : [])].map((slot): Entry => ({ account, slot, value: account })),
  )
  const keys = all.map(keyOf)
  // A range never ends between an account and its first slot.
  return keys.map((from, i) => {
    const estimated = estimate.update(
      { from, to: keys[i + 1] ?? END_KEY, entries: all.slice(i, i + 1) },
      1_000,
    )
    return i === contract ? 0 : Math.abs(estimated - (keys.length - 1 - i))
  })
}

test('EtaEstimator counts the rest of a large contract without extrapolating it to other accounts', () => {
  assert.ok(Math.max(...errors(20).slice(20)) < 15)
})

test('EtaEstimator includes a large contract near the end from the start if its size is known', () => {
  const estimate = new EtaEstimator()
  estimate.setContractSize(HASHES[240] as Uint8Array, 256)
  assert.ok(Math.max(...errors(240, estimate)) < 3)
  assert.equal(Math.max(...errors(240)), 256)
})

test('EtaEstimator counts down the stored estimate after a restart inside a contract', () => {
  const estimate = new EtaEstimator()
  estimate.resume(900)
  const from = new Uint8Array(64)
  assert.equal(estimate.update({ from, to: from.with(32, 1), entries: [] }, 5_000), 895)
})
