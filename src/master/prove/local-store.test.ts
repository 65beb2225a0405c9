import assert from 'node:assert/strict'
import test from 'node:test'
import { aborted } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { openScope } from '#base/lib/scope.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { LocalStore, type LocalStoreDeps, type LocalStoreHost, STALLED_MS_MAX } from './local-store.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'

/** Runs a store for several times the limit, and counts how often it is started, stopped and deleted. */
async function countsFor(behaviour: {
  readonly isBehind: boolean
  readonly isProgressing: boolean
  readonly isHalted?: boolean
  readonly error?: Error
  readonly isMarkedDamaged?: boolean
  readonly isBlocked?: boolean
  /** Free disk space, as a share of the floor. */
  readonly free?: number
  readonly hasFallback?: boolean
  readonly isFromGenesis?: boolean
  /** Keeps the store from being filled. */
  readonly problem?: ConditionCode
  readonly onCondition?: (isActive: boolean) => void
}) {
  await using scope = openScope('test')
  const clock = createVirtualClock()
  const counts = { starts: 0, stops: 0, removals: 0 }
  const host: LocalStoreHost = {
    exists: () => true,
    isMarkedDamaged: () => behaviour.isMarkedDamaged === true,
    hasSource: () => true,
    mayBeFilled: true,
    spareBytes: (writer) => (behaviour.free ?? 2) - floorOf(writer, { freeDiskBytesMin: 1 }),
    requiredBytes: () => 0,
    remove: async () => counts.removals++,
    start() {
      counts.starts++
      if (behaviour.error) throw behaviour.error
      const status = { isOpen: true, isCaughtUp: true, isHalted: behaviour.isHalted ?? false, filled: 1 }
      return {
        poll: () => ({
          ...status,
          problem: behaviour.problem,
          progress: behaviour.isProgressing ? clock.nowMs() : 7,
        }),
        async stop() {
          if (behaviour.isBlocked) await aborted(scope.signal)
          counts.stops++
        },
      }
    },
  }
  const obstacle = behaviour.isBehind
    ? { obstacle: behaviour.problem ? 'unproven' : 'distant', reason: 'it lacks blocks' }
    : undefined
  const deps = {
    executor: { request: async () => obstacle },
    conditions: { set: (_: string, isActive: boolean) => behaviour.onCondition?.(isActive) },
    metrics: createMasterMetrics(createMeterRegistry()),
    identity: { feed: 'joined' },
    isDevNode: false,
    onSwitch() {},
  } as unknown as LocalStoreDeps
  // Fewer polls make the test faster.
  const coarse: Clock = { ...clock, sleep: (ms, signal) => clock.sleep(Math.max(ms, 10_000), signal) }
  scope.spawn('run', (signal) =>
    new LocalStore(host, {
      clock: coarse,
      log: silent,
      isFromGenesis: behaviour.isFromGenesis ?? false,
      nodeServesState: () => behaviour.hasFallback ?? true,
    }).run(deps, signal),
  )
  await clock.advance(0)
  await clock.advance(4.5 * STALLED_MS_MAX)
  return { ...counts }
}

test('LocalStore restarts a store that is behind and makes no progress, but never deletes it for that', async () => {
  const counts = await countsFor({ isBehind: true, isProgressing: false })
  assert.deepEqual(counts, { starts: 5, stops: 4, removals: 0 })
})

test('LocalStore leaves a store running that is slow, or that has nothing to do', async () => {
  for (const isBehind of [true, false])
    assert.deepEqual(await countsFor({ isBehind, isProgressing: isBehind }), {
      starts: 1,
      stops: 0,
      removals: 0,
    })
})

test('LocalStore reports a missing source of state only if the master cannot do without the store', async () => {
  for (const [problem, hasFallback, isReported] of [
    ['state-sync/no-source', true, false],
    ['state-sync/no-source', false, true],
    ['state-sync/stalled', true, true],
  ] as const) {
    const seen = new Set<boolean>()
    await countsFor({
      isBehind: true,
      isProgressing: true,
      problem,
      hasFallback,
      onCondition: (is) => seen.add(is),
    })
    assert.deepEqual([...seen], [isReported], problem)
  }
})

test('LocalStore never starts beside a blocked thread, and ends the master only if that has no fallback', async () => {
  const blocked = { isBehind: true, isProgressing: false, isBlocked: true }
  assert.deepEqual(await countsFor(blocked), { starts: 1, stops: 0, removals: 0 })
  await assert.rejects(countsFor({ ...blocked, hasFallback: false }), { code: 'thread/failed' })
})

test('LocalStore deletes a store only well below the level at which spools stop', async () => {
  const idle = { isBehind: false, isProgressing: false }
  assert.deepEqual(await countsFor({ ...idle, free: 0.8 }), { starts: 1, stops: 0, removals: 0 })
  assert.ok((await countsFor({ ...idle, free: 0.7 })).removals > 0)
})

test('LocalStore keeps a store from genesis through faults for which it replaces any other', async () => {
  for (const fault of [{ free: 0.1 }, { isHalted: true }, { error: new Fault('feed/too-old', 'trimmed') }])
    for (const isFromGenesis of [false, true]) {
      const { removals } = await countsFor({ isBehind: true, isProgressing: true, isFromGenesis, ...fault })
      assert.equal(removals === 0, isFromGenesis, JSON.stringify(fault))
    }
})

test('LocalStore keeps the other files of a store when one is damaged, however often that happens', async () => {
  const counts = await countsFor({
    isBehind: true,
    isProgressing: true,
    error: new Fault('store/damaged', 'a bad page'),
    isMarkedDamaged: true,
  })
  assert.deepEqual([counts.starts > 3, counts.removals], [true, 0])
})

test('LocalStore replaces a store with a wrong state once, and never one whose threads fail', async () => {
  for (const [error, removals] of [
    [new Fault('replica/wrong-state', 'a wrong root'), 1],
    [new Fault('thread/failed', 'out of memory'), 0],
    [new Error('an assertion'), 0],
  ] as const) {
    const counts = await countsFor({ isBehind: true, isProgressing: true, error })
    assert.deepEqual([counts.starts > 3, counts.removals], [true, removals], error.message)
  }
})

test("LocalStore deletes a store that differs from the master's feed, but not one that has met another feed", async () => {
  for (const [detail, isDeleted] of [
    [{ feed: 'joined' }, true],
    [{}, true],
    [{ feed: 'empty' }, false],
  ] as const) {
    const error = new Fault('feed/replaced', 'a different feed', detail)
    const { removals } = await countsFor({ isBehind: true, isProgressing: true, error })
    assert.equal(removals > 0, isDeleted, JSON.stringify(detail))
  }
})
