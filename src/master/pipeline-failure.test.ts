import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { restartDelayMs } from './pipeline-failure.ts'

test('masters exit at least 30 s apart and within one round, whenever each has failed', async () => {
  const failure = fc.record({
    wallMs: fc.integer({ min: 1e9, max: 1e9 + 400_000 }),
    minMs: fc.constantFrom(0, 300_000),
  })
  await fc.assert(
    fc.property(fc.array(failure, { minLength: 2, maxLength: 5 }), (failures) => {
      const ids = failures.map((_, i) => `m${i}`)
      const exits = failures.map((one, i) => {
        const delayMs = restartDelayMs(`m${i}`, i % 2 ? ids : ids.toReversed(), one)
        assert.ok(delayMs >= one.minMs && delayMs <= one.minMs + 30_000 * ids.length)
        return one.wallMs + delayMs
      })
      return exits.every((one, i) => exits.slice(0, i).every((other) => Math.abs(one - other) >= 30_000))
    }),
  )
})

test('a single master waits for no turn', () => {
  assert.equal(restartDelayMs('m1', ['m1'], { wallMs: 1e9, minMs: 0 }), 0)
})

test('after a lost tail, one master exits soon, and each of the others a full turn later', () => {
  const ids = ['m2', 'm3', 'm1']
  assert.deepEqual(
    ids.map((id) => restartDelayMs(id, ids, { wallMs: 1e9, minMs: 0, isTruncated: true })),
    [35_000, 65_000, 5_000],
  )
})
