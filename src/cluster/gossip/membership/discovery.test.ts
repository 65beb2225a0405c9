import assert from 'node:assert/strict'
import test from 'node:test'
import { directoryOf } from './discovery.ts'
import type { MembershipView } from './membership-view.ts'

test('directoryOf drops a failing on-demand replica, unless all replicas are on-demand', () => {
  const listed = (...kinds: readonly (readonly [health: string, isOnDemand: boolean])[]) => {
    const members = kinds.map(([health, isOnDemand], i) => ({
      health,
      owner: `r${i}:1`,
      record: { name: `r${i}`, role: 'replica', link: `r${i}:1`, isOnDemand },
    }))
    const view = { self: 'g:1', settings: { get: () => '' }, members: () => members }
    return directoryOf(view as unknown as MembershipView).replica
  }
  assert.deepEqual(listed(['failing', false], ['alive', true], ['failing', true]), ['r0:1', 'r1:1'])
  assert.deepEqual(listed(['alive', true], ['failing', true]), ['r0:1', 'r1:1'])
})
