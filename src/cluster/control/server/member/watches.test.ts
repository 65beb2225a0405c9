import assert from 'node:assert/strict'
import test from 'node:test'
import { LONG_POLL_MS } from '#cluster/control/client/limits.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { PENDING_READS_MAX } from '#cluster/control/server/limits.ts'
import { Store } from '#cluster/control/server/store/store.ts'
import { BUSY, type Member } from './member.ts'
import { Watches } from './watches.ts'

test('Watches rejects a watch over the limit and keeps the others waiting', () => {
  const store = new Store({ revision: 1, addresses: [] })
  const member: Pick<Member, 'clock' | 'store'> = { clock: createVirtualClock(), store }
  const watches = new Watches(member as Member)
  const replies: unknown[] = []
  for (let i = 0; i <= PENDING_READS_MAX; i++)
    watches.add({ prefix: '', after: 1 }, (reply) => void replies.push(reply))
  assert.deepEqual(replies, [BUSY])
})

test("Watches on a lagging member never returns a revision below the watcher's", () => {
  const store = new Store({ revision: 1, addresses: [] })
  const member: Pick<Member, 'clock' | 'store'> = { clock: createVirtualClock(), store }
  const watches = new Watches(member as Member)
  const replies: unknown[] = []
  watches.add({ prefix: '', after: 5 }, (reply) => void replies.push(reply))
  watches.advance(LONG_POLL_MS)
  assert.deepEqual(replies, [{ revision: 5, changes: [] }])
})
