import assert from 'node:assert/strict'
import test from 'node:test'
import type { Link } from '#cluster/link/client.ts'
import { mayHaveMore, storesMore } from './stored-data.ts'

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

test('mayHaveMore tries another replica if the one that lacked a block has since claimed to have it', () => {
  const from = { ...replicaWith(0, 200), group: 'a' } as unknown as Link
  const other = { ...replicaWith(0, 200), group: 'b' } as unknown as Link
  const readAt = (number: number) =>
    ({ method: 'eth_getBalance', part: 'state', need: { blocks: [{ number }] } }) as unknown as Parameters<
      typeof mayHaveMore
    >[2]

  for (const reason of ['old_state', 'old_block', 'missing_state'] as const) {
    assert.equal(mayHaveMore(other, { from, reason }, readAt(100)), true, reason)
    assert.equal(mayHaveMore(other, { from, reason }, readAt(10)), false, reason)
  }
})
