import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { History } from '#feed/fork-choice/testing/history.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import { createMasterConditions, createMasterMetrics } from '#master/metrics.ts'
import type { Session } from '#master/session/session.ts'
import { encodeRecord } from '#feed/codec/record.ts'
import { executionCeiling } from './enforce.ts'
import { watchAgreement } from './watch.ts'

test('watchAgreement reports missing votes, and reports a dispute even without its frames', async () => {
  const [clock, history, abort] = [createVirtualClock(), new History(), new AbortController()]
  const readBack = new ReadBack('m1', createPrng(1), { onAlarm() {}, onLease() {} })
  const conditions = createMasterConditions({
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const session = { conditions, options: { heartbeatMs: 1_000 }, deps: { clock } } as unknown as Session
  const after = async (ms: number, ...commands: readonly string[]) => {
    for (const record of commands.flatMap((command) => history.command(command)))
      readBack.apply({ position: history.records.indexOf(record), bytes: encodeRecord(record) })
    await clock.advance(ms)
    return [executionCeiling(readBack), ...conditions.all()]
  }
  const watching = watchAgreement(
    session,
    { readBack, frames: { at: async () => undefined }, localHeadNumber: () => 1 },
    abort.signal,
  )
  await after(0, 'generation m1 quorum=2', 'frame m1 1 0')
  assert.deepEqual(await after(4_000, 'head m1 1 checked=1 client=a'), [128])
  assert.deepEqual(await after(2_000), [128, 'feed/unconfirmed'])
  assert.deepEqual(await after(9_000, 'head m2 1 checked=1 client=b'), [129])
  assert.deepEqual(await after(6_000, 'head m3 1 checked=1:x client=c'), [0, 'feed/disputed'])
  assert.match(session.dispute?.text ?? '', /^m1 .* m3 .* block 1; cannot read both frames from the feed$/)
  abort.abort()
  await assert.rejects(watching)
})
