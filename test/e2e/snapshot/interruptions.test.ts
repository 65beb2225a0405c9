/** Interrupts each phase of a snapshot with the events that a run of several hours meets. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { TrimmableLog } from '#base/io/record-log/record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Fault } from '#base/lib/fault.ts'
import { lockForWriting, lockRepository } from '#cluster/snapshot/repository/lock.ts'
import { prune } from '#cluster/snapshot/repository/prune.ts'
import { createRetry, openWithReadRetries, withChunkRetries } from '#cluster/snapshot/repository/retry.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import { stored } from '#store/testing/stored.ts'
import { liveStore, step } from './live-store.ts'
import { memoryRepository } from './memory-objects.ts'

const PHASES = ['writing blocks', 'writing the base layer', 'verifying blocks', 'verifying the state']
const FIVE_MINUTES_MS = 300_000

async function lockedRepository(signal: AbortSignal) {
  const clock = createVirtualClock()
  const { objects, repository } = memoryRepository(1_500, clock.nowMs)
  const retry = createRetry({ clock: { sleep: clock.advance }, log: silent }, signal)
  let downUntilMs = 0
  const ifUp =
    <A extends unknown[], T>(request: (...args: A) => Promise<T>) =>
    (...args: A): Promise<T> =>
      clock.nowMs() < downUntilMs ? Promise.reject(new Fault('snapshot/storage', 'down')) : request(...args)
  const { address, list, get, put, remove } = objects
  const flaky = { address, list: ifUp(list), get: ifUp(get), put: ifUp(put), remove: ifUp(remove) }
  Object.assign(objects, withChunkRetries(flaky, retry))
  const deps = { clock, retry, random: createRandom(), log: silent }
  const events = {
    'a stall': async () => clock.pause(FIVE_MINUTES_MS),
    'an outage': async (ms = FIVE_MINUTES_MS) => void (downUntilMs = clock.nowMs() + ms),
    'a stall with a prune': async () => {
      clock.pause(FIVE_MINUTES_MS)
      await using lock = await lockRepository(objects, 'prune', deps)
      await prune(repository, { keep: 1 }, lock)
    },
  }
  return { ...deps, objects, repository, events, lock: await lockForWriting(repository, deps) }
}

for (const [event, attempts] of [
  ['a stall', 1],
  ['an outage', 1],
  ['a stall with a prune', 2],
] as const)
  test(`a snapshot ${attempts === 1 ? 'continues' : 'starts over'} after ${event} in any phase`, async (t) => {
    for (const phase of PHASES) {
      const { repository, events, lock } = await lockedRepository(t.signal)
      let started = 0
      let steps = 0
      const snapshot = await (await liveStore(1)).take({
        repository,
        lock,
        holdHistory: async (from) => void (started += Number(from !== undefined)),
        step: async (what) => (what === phase && steps++ === 0 ? events[event]() : undefined),
      })
      assert.deepEqual([steps > 0, started], [true, attempts], phase)
      await verifySnapshot(snapshot, { repository, compress: stored, step })
    }
  })

test('a snapshot continues after an outage that begins at any request for a manifest', async (t) => {
  for (const method of ['list', 'put', 'get'] as const) {
    const { objects, repository, events, lock, retry } = await lockedRepository(t.signal)
    const send = objects[method]
    let requests = 0
    Object.assign(objects, {
      async [method](name: string, bytes: Uint8Array) {
        if (name.startsWith('manifests') && requests++ === 0) await events['an outage']()
        return send(name, bytes)
      },
    })
    const snapshot = await (await liveStore(1)).take({ repository, lock, retry })
    assert.ok(requests > 1, method)
    assert.deepEqual((await repository.list()).found, [snapshot], method)
  }
})

test('a step that relies on the lock is not repeated once a prune has deleted its chunks', async (t) => {
  const { repository, events, lock } = await lockedRepository(t.signal)
  const blob = await repository.put(Uint8Array.of(1))
  const commit = t.mock.fn(async () => {
    await events['a stall with a prune']()
    throw new Fault('snapshot/storage', 'down')
  })
  await assert.rejects(
    lock.confirm(() => [blob], commit),
    { code: 'snapshot/aborted' },
  )
  assert.equal(commit.mock.callCount(), 1)
})

test('a snapshot is not published if a prune deletes its chunks after they were verified', async (t) => {
  const { repository, events, lock } = await lockedRepository(t.signal)
  let calls = 0
  const confirm: typeof lock.confirm = async (needed, commit) => {
    if (calls++ === 0) await events['a stall with a prune']()
    return lock.confirm(needed, commit)
  }
  const snapshot = await (await liveStore(1)).take({ repository, lock: { confirm } })
  assert.equal(calls, 2)
  await verifySnapshot(snapshot, { repository, compress: stored, step })
})

test('a writer whose lock has expired looks for its chunks only after a running prune has ended', async (t) => {
  const { objects, repository, events, lock, ...deps } = await lockedRepository(t.signal)
  const blob = await repository.put(Uint8Array.of(1))
  await events['a stall']()
  const pruning = await lockRepository(objects, 'prune', deps)
  deps.clock.after(
    60_000,
    () => void prune(repository, { keep: 1 }, pruning).then(pruning[Symbol.asyncDispose]),
  )
  await assert.rejects(
    lock.confirm(() => [blob], step),
    { code: 'snapshot/aborted' },
  )
})

for (const [attemptMs, expected] of [
  [1_000, 20],
  [3_600_000, 5],
] as const)
  test(`a snapshot gives up after ${expected} attempts that are each aborted after ${attemptMs} ms`, async (t) => {
    const { repository, clock } = await lockedRepository(t.signal)
    let attempts = 0
    const abort = async (): Promise<void> => {
      attempts++
      clock.pause(attemptMs)
      throw new Fault('snapshot/aborted', 'the block was reorged out')
    }
    const taking = (await liveStore(1)).take({ repository, clock, step: abort })
    await assert.rejects(taking, { code: 'snapshot/aborted' })
    assert.equal(attempts, expected)
  })

test('a job that starts during a prune waits for it, but not for an unreachable repository', async (t) => {
  const { objects, repository, events, lock, ...deps } = await lockedRepository(t.signal)
  await lock[Symbol.asyncDispose]()
  const pruning = await lockRepository(objects, 'prune', deps)
  deps.clock.after(60_000, () => void pruning[Symbol.asyncDispose]())
  await using _ = await lockForWriting(repository, deps)
  const lockedAtMs = deps.clock.nowMs()
  assert.ok(lockedAtMs >= 60_000)
  await events['an outage']()
  await assert.rejects(lockForWriting(repository, deps), { code: 'snapshot/storage' })
  assert.equal(deps.clock.nowMs(), lockedAtMs)
})

test('a chunk is retried for 15 minutes, and a request that needs a lock is not retried', async (t) => {
  const { objects, events, clock } = await lockedRepository(t.signal)
  await events['an outage'](Infinity)
  await assert.rejects(objects.remove('chunks/a'))
  await assert.rejects(objects.put('manifests/a', Uint8Array.of(1)))
  assert.equal(clock.nowMs(), 0)
  await assert.rejects(objects.get('chunks/a'), { code: 'snapshot/storage' })
  assert.equal(clock.nowMs(), 3 * FIVE_MINUTES_MS)
})

test('reads and a confirmed trim outlast an outage of the feed, but never move to another feed', async (t) => {
  const { clock, retry, lock } = await lockedRepository(t.signal)
  let downUntilMs = 0
  let identity = 'first'
  const stop = () => (downUntilMs = clock.nowMs() + FIVE_MINUTES_MS)
  const connect = async () => {
    const openedMs = clock.nowMs()
    if (openedMs < downUntilMs) throw new Fault('net/unreachable', 'down')
    const send = async () => (openedMs < downUntilMs ? Promise.reject(new Fault('feed/lost', 'down')) : [])
    const requests = { read: send, bounds: send, segments: send, trim: send }
    return { ...requests, identity: async () => identity, close: step } as unknown as TrimmableLog
  }
  const feed = await openWithReadRetries(connect, retry)
  const trim = () => feed.trim(1)
  const requests = [
    feed.bounds,
    feed.segments,
    () => feed.read(0, { maxBytes: 1 }),
    () => lock.confirm(() => [], trim),
  ]
  for (const request of requests) {
    stop()
    await request()
  }
  stop()
  await assert.rejects(trim(), { code: 'feed/lost' })
  await assert.rejects(openWithReadRetries(connect, retry), { code: 'net/unreachable' })
  identity = 'second'
  for (const request of requests) await assert.rejects(request(), { code: 'feed/replaced' })
})
