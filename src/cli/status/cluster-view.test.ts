import assert from 'node:assert/strict'
import test from 'node:test'
import { renderReads } from './cluster-view.ts'
import { RecentReads } from '#gateway/status/recent-reads.ts'
import { readsOf } from '#cluster/status/model/reads.ts'

test('renderReads says how many reads were also compared with a dev node', () => {
  const reads = new RecentReads()
  reads.count({ method: 'eth_call', source: 'replica', reason: 'dev_node' }, 0)
  reads.count({ method: 'eth_getLogs', source: 'replica', reason: undefined }, 0)
  const lines = renderReads(readsOf({ readsInLastMinute: reads.summary(0) }))
  assert.deepEqual(lines.slice(0, 3), [
    'Reads served without the node: 100 % of 2 in the last minute (replica 100 %)',
    '  50.0 % were also compared with the dev node, which can change state without a block',
    '',
  ])
})

test('renderReads shows the share of reads served without the node, and never rounds it up to all', () => {
  const bySource = { gateway: 0, cache: 2_500, replica: 7_498, node: 1, upstream: 1 }
  const forwarded = [{ method: 'eth_getLogs', text: 'block is old', count: 2 }]
  const lines = renderReads(readsOf({ readsInLastMinute: { bySource, forwarded } }))
  assert.deepEqual(lines.slice(0, 3), [
    'Reads served without the node: 99.9 % of 10,000 in the last minute (cache 25.0 %, replica 75.0 %, node 0.1 %, upstream 0.1 %)',
    '  forwarded    share  reason',
    '  eth_getLogs  0.1 %  block is old',
  ])
})
