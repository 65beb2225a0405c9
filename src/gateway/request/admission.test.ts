import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { Admission, type AdmissionRequest } from './admission.ts'
import { SlotAllocator } from '#gateway/routing/shared-slots.ts'

function rig(inFlightMax: number, queuedMax: number) {
  const clock = createVirtualClock()
  const admission = new Admission({ inFlightMax, queuedMax }, clock)
  const running: AdmissionRequest[] = []
  const enter = (callerKey: number, bodyBytes = 100, method = 'eth_call') => {
    const request = {
      bodyBytes,
      untilMs: clock.nowMs() + 1_000,
      caller: { callerKey, signal: new AbortController().signal },
    }
    const queued = admission.queued()
    const outcome = admission.acquire(request, [method])
    if (outcome === 'admitted') running.push(request)
    if (typeof outcome === 'string') return 'runs'
    void outcome.then((late) => late === 'admitted' && running.push(request))
    return admission.queued() > queued ? 'waits' : 'rejected'
  }
  const flood = (callerKey: number, count: number) => Array.from({ length: count }, () => enter(callerKey))
  return { clock, admission, running, enter, flood }
}

test('admission lets in a small body while large bodies use the whole byte budget', () => {
  const { enter } = rig(1_024, 10)
  for (let i = 0; i < 16; i++) assert.equal(enter(i % 4, 4 * 1024 * 1024), 'runs')
  assert.deepEqual([enter(9, 100_000), enter(9)], ['waits', 'runs'])
})

test('admission keeps a slot for a third caller while two callers flood', () => {
  const { enter, flood } = rig(1_024, 4_096)
  for (const callerKey of [1, 2]) flood(callerKey, 512)
  assert.equal(enter(3), 'runs')
})

test('admission lets in light reads and transactions while the calls of many callers fill it and its queue', () => {
  const { admission, running, enter } = rig(16, 16)
  for (let caller = 0; caller < 100; caller++) enter(caller)
  assert.equal(enter(100), 'rejected')

  for (const method of ['eth_blockNumber', 'eth_sendRawTransaction']) {
    const outcomes = [101, 102, 103].map((caller) => enter(caller, 100, method))
    assert.deepEqual(outcomes, ['runs', 'runs', 'rejected'], method)

    admission.release(running.pop() as AdmissionRequest)
    assert.equal(enter(104, 100, method), 'runs')
  }
  assert.deepEqual([admission.inFlight(), admission.queued()], [20, 16])
})

test('a flooding caller neither fills the admission queue nor delays the next caller', async () => {
  const { admission, clock, running, enter, flood } = rig(1, 10)
  assert.equal(flood(1, 20).at(-1), 'rejected')
  assert.equal(enter(2), 'waits')
  for (const turn of [0, 1]) {
    admission.release(running[turn] as AdmissionRequest)
    await clock.advance(1)
  }
  assert.deepEqual(
    running.map(({ caller }) => caller.callerKey),
    [1, 1, 2],
  )
})

test('admission releases all capacity of finished and abandoned requests', async () => {
  const { admission, clock, running, flood } = rig(20, 20)
  const first = flood(1, 50)
  for (const request of running.splice(5)) admission.release(request)
  await clock.advance(2_000)
  for (const request of running.splice(0)) admission.release(request)
  assert.deepEqual([admission.inFlight(), admission.queued()], [0, 0])
  assert.deepEqual(flood(1, 50), first)
})

test('admission releases the bytes of a large body that is abandoned in the queue', async () => {
  const { admission, clock, running, enter } = rig(1, 10)
  const allBytes = rpcLimits.largeBodiesBytesMax.value
  enter(1)
  enter(2, allBytes)
  await clock.advance(1_000)
  admission.release(running[0] as AdmissionRequest)
  assert.equal(enter(3, allBytes), 'runs')
})

test('a longer body takes more places in the admission queue', () => {
  const { enter } = rig(1, 10)
  const outcomes = Array.from({ length: 4 }, () => enter(1, 64 * 1024))
  assert.deepEqual(outcomes, ['runs', 'waits', 'waits', 'rejected'])
})

test('SlotAllocator lets workers use a whole limit and no more, however the load is spread and moves', async () => {
  const limit = 120
  const workers = 4
  const loads = fc.array(fc.constantFrom(0, 5, 30, 500), { minLength: workers, maxLength: workers })
  const caller = fc.constantFrom(undefined, '192.0.2.1')
  await fc.assert(
    fc.property(fc.array(loads, { minLength: 1, maxLength: 4 }), caller, (phases, caller) => {
      const other = caller === undefined ? 'callerRequestsMax' : 'requestsInFlightMax'
      const limits = { workers, requestsInFlightMax: limit, callerRequestsMax: limit, [other]: 1 }
      const allocator = new SlotAllocator(limits)
      for (const wanted of phases) {
        let held: number[] = []
        for (let beat = 0; beat < 4; beat++) {
          held = wanted.map((own, i) => Math.min(own, allocator.grant(i).get(caller) ?? limit / workers))
          for (const [i, own] of wanted.entries())
            allocator.report(i, new Map([[caller, { held: held[i] as number, wanted: own }]]))
        }
        const total = held.reduce((sum, own) => sum + own)
        assert.ok(total <= limit, `${total} slots are held`)
        if (wanted.filter((own) => own > 5).length === 1 && wanted.includes(500)) assert.equal(total, limit)
      }
    }),
  )
})
