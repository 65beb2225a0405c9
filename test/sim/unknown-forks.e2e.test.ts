import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

test('the head moves through unknown forks, beside nodes that lie or withhold their sources', async () => {
  const seeds = sized(6, 100)
  const output = await simulate('--seeds', `${seeds}`, '--from', '1', '--scenario', 'unknown-forks')
  assert.match(output, new RegExp(`^${seeds} seeds from 1, 0 failed.* [1-9]\\d+ frames without rules`, 'm'))
})

test('gaps are healed although masters race or die half-way', async () => {
  const seeds = sized(2, 100)
  const output = await simulate('--seeds', `${seeds}`, '--from', '3', '--scenario', 'gaps')
  assert.match(output, new RegExp(`^${seeds} seeds from 3, 0 failed.* gaps healed`, 'm'))
})

test('blocks that the feed has lost and the node has pruned are republished from a trie', async () => {
  const output = await simulate('--seed', '3', '--scenario', 'gaps')
  assert.match(output, /republished blocks that the feed has lost[^]*all checks passed/)
  assert.doesNotMatch(output, /resetting the store/)
})
