import assert from 'node:assert/strict'
import test from 'node:test'
import fc from 'fast-check'
import { FairShareQuota } from './fair-share-quota.ts'

function fill(quota: FairShareQuota, caller: number): number {
  let taken = 0
  for (; quota.admits(caller); taken++) quota.acquire(caller)
  return taken
}

test('FairShareQuota gives each greedy caller four fifths of the free capacity until none is left', () => {
  const quota = new FairShareQuota(125)
  assert.deepEqual(
    [1, 2, 3, 4, 5].map((caller) => fill(quota, caller)),
    [100, 20, 4, 1, 0],
  )
})

test('FairShareQuota converges to equal shares for two greedy callers', () => {
  const quota = new FairShareQuota(90)
  const held = [fill(quota, 0), fill(quota, 1)]
  for (let turn = 0; turn < 200; turn++) {
    const caller = turn % 2
    quota.release(caller)
    held[caller] = (held[caller] as number) - 1 + fill(quota, caller)
  }
  assert.ok(Math.abs((held[0] as number) - (held[1] as number)) <= 4, `${held}`)
})

test('FairShareQuota never exceeds its capacity and recovers all of it on release', () => {
  const requests = fc.array(fc.tuple(fc.nat(5), fc.integer({ min: 1, max: 60 })))
  fc.assert(
    fc.property(requests, (all) => {
      const quota = new FairShareQuota(100)
      const inside: typeof all = []
      for (const request of all) {
        if (!quota.admits(...request)) continue
        quota.acquire(...request)
        inside.push(request)
      }
      assert.ok(inside.reduce((sum, [, amount]) => sum + amount, 0) <= 100)
      for (const request of inside) quota.release(...request)
      assert.equal(fill(quota, 0), 80)
    }),
  )
})
