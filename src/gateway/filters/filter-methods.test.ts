import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isSettled, ownCall } from '#gateway/calls/calls.ts'
import { createFilterLogsRewriter } from './filter-methods.ts'

test('the filters of a batch of eth_getFilterLogs may be as large as a request, and the error names the option', async () => {
  const filters = { criteria: async () => ({ address: 'x'.repeat(45_000) }) }
  const rewrite = createFilterLogsRewriter({ filters } as never, 5 * 1024 * 1024)
  const items = []
  for (let i = 0; i < 120; i++) items.push(await rewrite(ownCall('eth_getFilterLogs', ['0x1'], String(i))))

  assert.equal(items.findIndex(isSettled), 117)
  assert.match(JSON.stringify(items.at(-1)), /-32003.*--max-request-size/)
})
