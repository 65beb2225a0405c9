import assert from 'node:assert/strict'
import test from 'node:test'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { checkBlockHistory } from './block-history.ts'

const ALL = { kind: 'offered', oldest: 0 } as const
const RECENT = { ...ALL, window: 10_064 }

test('checkBlockHistory warns if neither the node nor a replica keeps all blocks', () => {
  for (const [node, flags, status] of [
    [{}, {}, undefined],
    [{ tx: RECENT }, {}, 'ok'],
    [{ storedReceipts: RECENT }, {}, 'limited'],
    [{ blocks: { ...ALL, oldest: 500 } }, {}, 'limited'],
    [{ blocks: RECENT }, { 'block-history': 'all' }, undefined],
    [{ blocks: RECENT }, { 'state-history': 'all' }, undefined],
    [{ blocks: RECENT }, { serve: 'index' }, undefined],
    [{ blocks: RECENT }, { serve: 'index', 'block-history': '90d' }, 'limited'],
    [{ blocks: RECENT }, { serve: 'state', 'block-history': 'all' }, 'limited'],
  ] as const) {
    const options = Object.fromEntries(Object.entries(flags).map(([flag, text]) => [flag, { text }]))
    const file = { machines: [{ processes: [{ role: 'replica', options }] }] } as unknown as ClusterFile
    const [finding] = checkBlockHistory({ blocks: ALL, storedReceipts: ALL, tx: ALL, ...node }, file)
    assert.equal(finding?.status, status, JSON.stringify([node, flags]))
  }
})
