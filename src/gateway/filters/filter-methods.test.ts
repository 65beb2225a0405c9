import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isSettled, ownCall } from '#gateway/calls/calls.ts'
import { createFilterCallHandler, createFilterLogsRewriter } from './filter-methods.ts'

test('the filters of a batch of eth_getFilterLogs may be as large as a request, and the error names the option', async () => {
  const filters = { criteria: async () => ({ address: 'x'.repeat(45_000) }) }
  const rewrite = createFilterLogsRewriter({ filters } as never, 5 * 1024 * 1024)
  const items = []
  for (let i = 0; i < 120; i++) items.push(await rewrite(ownCall('eth_getFilterLogs', ['0x1'], String(i))))

  assert.equal(items.findIndex(isSettled), 117)
  assert.match(JSON.stringify(items.at(-1)), /-32003.*--max-request-size/)
})

test("the changes of a body's filters may fill a raised limit, unless memory is low", async () => {
  const json = 'x'.repeat(10 * 2 ** 20)
  const filters = { changes: async () => ({ json, end: { kind: 'logs' } }) }

  for (const [isLow, served] of [
    [false, 11],
    [true, 2],
  ] as const) {
    const room = { bytesMax: 100 * 2 ** 20, isLowOnMemory: () => isLow }
    const serve = createFilterCallHandler({ filters } as never, () => false, room)

    let count = 0
    for (let i = 0; i < 12; i++) {
      const settled = await serve(ownCall('eth_getFilterChanges', ['0x1']))
      if (String(settled.json).length > json.length) count++
    }
    assert.equal(count, served)
  }
})
