import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { releaseWhenIdle } from './idle-release.ts'

const MIB = 1024 * 1024

test('releaseWhenIdle releases memory once a grown thread is idle, and not again for its working set', async () => {
  const clock = createVirtualClock()
  const use = { bytes: 30 * MIB, busyMs: 0 }
  let releases = 0
  const release = (): void => {
    releases++
    use.bytes = 100 * MIB
  }
  const stop = new AbortController()
  const ended = releaseWhenIdle({ use: () => ({ ...use }), release, clock }, stop.signal)
  const releasesAfter = async (mib: number, busyMs: number, ms = 250): Promise<number> => {
    Object.assign(use, { bytes: mib * MIB, busyMs: use.busyMs + busyMs })
    await clock.advance(ms)
    return releases
  }
  assert.equal(await releasesAfter(80, 0), 0, 'little growth')
  assert.equal(await releasesAfter(300, 200, 750), 0, 'busy')
  assert.equal(await releasesAfter(300, 0), 1)
  assert.equal(await releasesAfter(100, 0, 750), 1, 'the rest is in use')
  stop.abort()
  await assert.rejects(ended)
})
