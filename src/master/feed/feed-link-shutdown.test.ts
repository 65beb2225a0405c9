import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate as settle } from 'node:timers/promises'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { type FeedLinkDeps, FeedLink } from './feed-link.ts'

for (const step of ['FeedLink.open', 'recover'])
  test(`${step} ends on abort while the feed is unreachable, and closes a log that opens later`, async () => {
    const clock = createVirtualClock()
    const stop = new AbortController()
    const late = Promise.withResolvers<RecordLog>()
    const closed: string[] = []
    const logNamed = (name: string) =>
      ({
        identity: async () => 'feed',
        bounds: async () => ({ first: 0, next: 0 }),
        close: async () => void closed.push(name),
      }) as unknown as RecordLog
    const reachable = step === 'recover' ? [logNamed('first')] : []
    const deps = {
      openLog: async () => reachable.pop() ?? late.promise,
      clock,
      log: silent,
      metrics: createMasterMetrics(createMeterRegistry()),
      conditions: new Map(),
    } as unknown as FeedLinkDeps
    const opening = FeedLink.open(() => {}, deps, stop.signal)
    const waiting = step === 'recover' ? (await opening).recover(stop.signal) : opening
    let outcome: unknown = 'pending'
    waiting.catch((error: unknown) => {
      outcome = error
    })
    await clock.advance(1_000)

    stop.abort('stopped')
    await settle()
    assert.equal(outcome, 'stopped')

    late.resolve(logNamed('late'))
    await settle()
    assert.equal(closed.at(-1), 'late')
  })
