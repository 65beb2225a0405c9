import assert from 'node:assert/strict'
import test from 'node:test'
import { minimalFilter, logFilter } from './filter.ts'

test("minimalFilter drops the values that decoding skips and keeps the filter's meaning", () => {
  const topic = `0x${'11'.repeat(32)}`
  const given = { FromBlock: '0x1', unknown: [[]], topics: [[topic], [topic, null, [[]]]] }
  assert.deepEqual(minimalFilter(given), { fromBlock: '0x1', topics: [[topic], null] })
  assert.deepEqual(logFilter(minimalFilter(given), 0), logFilter(given, 0))
})
