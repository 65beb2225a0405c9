import assert from 'node:assert/strict'
import test from 'node:test'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { failingFast } from './fail-fast.ts'

const OUTAGES = {
  refuses: () => Promise.reject(new Fault('snapshot/storage', 'refused')),
  hangs: () => new Promise<never>(() => {}),
}

for (const [name, outage] of Object.entries(OUTAGES))
  test(`failingFast rejects reads within seconds while the storage ${name}, and resumes afterwards`, async () => {
    const clock = createVirtualClock()
    let isDown = true
    let requests = 0
    const respond = <T>(value: T) => (requests++, isDown ? outage() : Promise.resolve(value))
    const storage = { address: 's3://b', list: () => respond([]), get: () => respond(Uint8Array.of(1)) }
    const objects = failingFast(storage as unknown as ObjectStore, clock)
    const read = async (waitMs: number) => {
      const outcomes: unknown[] = []
      for (const request of [objects.get('chunks/a'), objects.list('chunks')])
        request.then(
          ({ length } = []) => outcomes.push(length),
          (error) => outcomes.push(faultCode(error)),
        )
      await clock.advance(waitMs)
      return outcomes
    }
    assert.deepEqual(await read(name === 'hangs' ? 10_000 : 0), ['snapshot/storage', 'snapshot/storage'])
    assert.deepEqual(await read(0), ['snapshot/storage', 'snapshot/storage'])
    assert.equal(requests, 1)
    isDown = false
    await clock.advance(10_000)
    assert.deepEqual(await read(0), [1, 0])
  })
