import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulate } from './simulate.ts'

test('sealed history stays right and recovers under kills, power cuts, reorgs and flipped bits', async () => {
  const output = await simulate('--scenario', 'history', '--seeds', '3', '--from', '1')
  assert.match(output, /3 seeds of history are clean/)
  for (const what of ['reads of sealed state', 'copied segments', 'power cuts', 'flipped bits', 'reorgs'])
    assert.match(output, new RegExp(`\\d ${what}`))
})
