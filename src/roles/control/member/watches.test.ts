import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#ports/testing/virtual-clock.ts'
import { memberLimits } from '#roles/control/limits.ts'
import { Store } from '#roles/control/store/store.ts'
import { BUSY, type Member } from './member.ts'
import { Watches } from './watches.ts'

test('a watch over the limit is refused, and the others wait on', () => {
  const store = new Store({ revision: 1, addresses: [] })
  const member: Pick<Member, 'clock' | 'store'> = { clock: createVirtualClock(), store }
  const watches = new Watches(member as Member)
  const replies: unknown[] = []
  for (let i = 0; i <= memberLimits.controlWaitingReadsMax.value; i++)
    watches.add({ prefix: '', after: 1 }, (reply) => void replies.push(reply))
  assert.deepEqual(replies, [BUSY])
})
