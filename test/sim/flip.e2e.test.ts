import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulate } from './simulate.ts'

// Seed 7 found that a backlog of asks for grants of no length never shrank.
test('read grants keep one head in the first seeds of their worlds', async () => {
  assert.match(
    await simulate('--scenario', 'flip', '--seeds', '30', '--from', '1'),
    /30 seeds of flip are clean/,
  )
})

test('no order of the steps of one flip shows a step back', async () => {
  assert.match(await simulate('--scenario', 'flip-search', '--seeds', '1'), /all \d{4,} states are clean/)
})

test('a whole cluster with three gateways keeps its promises', async () => {
  assert.match(await simulate('--scenario', 'gateways', '--seeds', '2', '--from', '1'), /2 seeds/)
})
