import assert from 'node:assert/strict'
import test from 'node:test'
import type { Link } from '#cluster/link/client.ts'
import { storesMore } from './stored-data.ts'

function replicaWith(chainFrom: number, number: number): Link {
  const status = { kind: 'status', chainFrom, historyFrom: number - 128, head: { head: { number } } }
  return { member: {}, lastStatus: () => ({ status }) } as unknown as Link
}

test('storesMore does not count the blocks that a stopped replica will prune on resuming', () => {
  const from = replicaWith(500, 1_000)
  assert.equal(storesMore(replicaWith(450, 950), { from, prunedBelow: 500 }), false)
  assert.equal(storesMore(replicaWith(0, 950), { from, prunedBelow: 500 }), true)
  assert.equal(storesMore(replicaWith(450, 950), { from }), true)
})
