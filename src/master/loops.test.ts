import assert from 'node:assert/strict'
import test from 'node:test'
import { Fault } from '#lib/fault.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createNotify } from './notify.ts'
import { followHeads, pollClient } from './loops.ts'
import { createMasterMetrics } from './metrics.ts'
import type { Session } from './session/session.ts'

const HASH = `0x${'11'.repeat(32)}`
const GENESIS = `0x${'22'.repeat(32)}`

for (const failure of ['hangs', 'refuses every call', 'syncs anew'])
  test(`followHeads leaves the serving phase while the client ${failure}, and returns to it on recovery`, async () => {
    const clock = createVirtualClock()
    let now = 'is well'
    const call = async (): Promise<unknown> => {
      if (now !== 'hangs')
        return {
          number: now === 'syncs anew' ? '0x0' : '0x1',
          timestamp: '0x1',
          hash: now === 'syncs anew' ? GENESIS : HASH,
        }
      await clock.sleep(10_000)
      throw new Fault('master/client-timeout', 'no answer')
    }
    const error = { code: -32005, message: 'rate limit' }
    const client = {
      call,
      request: async () => (now === 'refuses every call' ? { error } : { result: await call() }),
    }
    const session = {
      options: { heartbeatMs: 1_000 },
      deps: { client, clock, log: silent, metrics: createMasterMetrics(createMeterRegistry()) },
      headChanged: createNotify(),
      conditions: new Map(),
      isDevNode: true,
      phase: 'syncing',
      heartbeatNow() {},
      statusChanged() {},
    } as unknown as Session
    const blockTime = { recordHead() {}, ms: () => undefined } as never
    const { signal } = new AbortController()
    void followHeads(
      session,
      { advance: async ({ number }) => (number === 0 ? 'left' : 'reached') },
      blockTime,
      signal,
    )
    void pollClient(session, { setFinality() {} } as never, blockTime, signal)
    const phases = []
    for (now of ['is well', failure, 'is well']) {
      await clock.advance(45_000)
      phases.push(session.phase)
    }
    assert.deepEqual(phases, ['serving', 'syncing', 'serving'])
  })
