import assert from 'node:assert/strict'
import { test } from 'node:test'
import { END_KEY } from '#state/base/entries.ts'
import { createEstimate } from './estimate.ts'

test('a contract as large as all other state is not expected again, and its own rest is counted', () => {
  const key = (account: number, slot: number) => new Uint8Array(64).with(0, account).with(32, slot)
  const steps = Array.from({ length: 256 }, (_, i) => i)
  const keys = steps.flatMap((account) => (account === 20 ? steps : [0]).map((slot) => key(account, slot)))
  const estimate = createEstimate()
  const told = keys.map((from, i) => estimate({ from, to: keys[i + 1] ?? END_KEY }, 1_000))
  assert.equal(told[0], 255)
  for (let i = 20; i < keys.length; i++) assert.ok(Math.abs((told[i] as number) - (keys.length - 1 - i)) <= 1)
})
