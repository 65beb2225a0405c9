import assert from 'node:assert/strict'
import test from 'node:test'
import { durationMs, traceCallConfig } from './trace-config.ts'

test('durationMs parses Go durations and rejects an overlong one before splitting it', () => {
  for (const [text, ms] of [
    ['1m30s', 90_000],
    ['-1.5h', -5_400_000],
    ['0', 0],
    ['300ms', 300],
  ] as const)
    assert.equal(durationMs(text), ms)
  for (const text of ['soon', '', '1s'.repeat(501)])
    assert.throws(() => durationMs(text), /time: invalid duration "/)
})

test("traceCallConfig uses geth's option names", () => {
  const address = `0x${'11'.repeat(20)}` as const
  const given = {
    blockOverrides: { number: '0x5' },
    stateOverrides: { [address]: { nonce: '0x7' } },
    txIndex: '0x2',
  }
  const { blockOverrides, stateOverrides, txIndex } = traceCallConfig(given, 2)
  assert.deepEqual([blockOverrides?.number, stateOverrides?.get(address)?.nonce, txIndex], [5, 7n, 2n])
})
