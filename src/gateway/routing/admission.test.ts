import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { type AdmissionRequest, BODY_BYTES_MAX, createAdmission } from './admission.ts'

function rig(inFlightMax: number, queuedMax: number) {
  const clock = createVirtualClock()
  const admission = createAdmission({ inFlightMax, queuedMax }, clock)
  const running: AdmissionRequest[] = []
  const enter = (client: number, bodyBytes = 100) => {
    const request = {
      bodyBytes,
      untilMs: clock.nowMs() + 1_000,
      caller: { client, signal: new AbortController().signal },
    }
    const entered = admission.acquire(request)
    if (entered === true) running.push(request)
    if (typeof entered === 'boolean') return entered ? 'runs' : 'rejected'
    void entered.then((hasEntered) => hasEntered && running.push(request))
    return 'waits'
  }
  const flood = (client: number, count: number) => Array.from({ length: count }, () => enter(client))
  return { clock, admission, running, enter, flood }
}

test('admission lets in a small body while large bodies use the whole byte budget', () => {
  const { enter } = rig(1_024, 0)
  for (let i = 0; i < 16; i++) assert.equal(enter(i % 4, 4 * 1024 * 1024), 'runs')
  assert.deepEqual([enter(9, 100_000), enter(9)], ['rejected', 'runs'])
})

test('admission keeps a slot for a third caller while two callers flood', () => {
  const { enter, flood } = rig(1_024, 4_096)
  for (const client of [1, 2]) flood(client, 512)
  assert.equal(enter(3), 'runs')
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
    running.map(({ caller }) => caller.client),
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
  const { clock, enter } = rig(1, 10)
  const allBytes = BODY_BYTES_MAX
  assert.deepEqual([enter(1), enter(2, allBytes), enter(3, allBytes)], ['runs', 'waits', 'rejected'])
  await clock.advance(1_000)
  assert.equal(enter(3, allBytes), 'waits')
})
