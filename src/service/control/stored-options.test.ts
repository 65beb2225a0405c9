import assert from 'node:assert/strict'
import { test } from 'node:test'
import { storedOptions } from './stored-options.ts'

function optionsOf(rows: Record<string, string>, own = {}): Record<string, string> {
  const config = Object.entries(rows).map(([key, value]) => ({ key: `config/${key}`, value, revision: 1 }))
  return storedOptions(config, own)
}

test('storedOptions selects the current generation unless --generation or --feed is set', () => {
  const rows = {
    generation: '2',
    'generations/1': '{"feed":"a:1"}',
    'generations/2': '{"feed":"b:1","agree":2}',
  }
  assert.deepEqual(optionsOf(rows), { feed: 'b:1', 'master-quorum': '2', generation: '2' })
  for (const own of [{ generation: 1 }, { feed: 'a:1' }])
    assert.deepEqual(optionsOf(rows, own), { feed: 'a:1', generation: '1' })
  assert.deepEqual(optionsOf(rows, { feed: 'c:1' }), {})
  for (const own of [{ generation: 3 }, { generation: 2, feed: 'a:1' }])
    assert.throws(() => optionsOf(rows, own), { code: 'options/control' })
  const odd = { generation: '1', 'generations/1': '{"feed":"a:1","data":"/"}', 'generations/x': 'y' }
  assert.deepEqual(optionsOf(odd), { feed: 'a:1', generation: '1' })
})
