import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { AnnouncedHeads } from './announced-heads.ts'
import { createNotify } from '#base/lib/notify.ts'
import { followHeads, pollClient } from './loops.ts'
import { createMasterMetrics } from './metrics.ts'
import { SafeReports } from './session/safe-reports.ts'
import type { Session } from './session/session.ts'

const HASH = `0x${'11'.repeat(32)}`
const GENESIS = `0x${'22'.repeat(32)}`
const LOCAL_HEAD = { number: 1, hash: HASH as BlockHash }

for (const failure of ['hangs', 'refuses every call', 'syncs anew'])
  test(`followHeads leaves the serving phase while the node ${failure}, and returns to it on recovery`, async () => {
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
      announced: new AnnouncedHeads(),
      conditions: new Map(),
      isDevNode: true,
      phase: 'syncing',
      heartbeatNow() {},
      statusChanged() {},
    } as unknown as Session
    const blockTime = { recordHead() {}, ms: () => undefined, medianMs: () => null } as never
    const { signal } = new AbortController()
    void followHeads(
      session,
      { advance: async ({ number }) => (number === 0 ? 'left' : 'reached'), head: () => LOCAL_HEAD },
      blockTime,
      signal,
    )
    const safeReports = new SafeReports(() => undefined)
    void pollClient(session, safeReports, blockTime, signal)
    const phases = []
    for (now of ['is well', failure, 'is well']) {
      await clock.advance(45_000)
      phases.push(session.phase)
    }
    assert.deepEqual(phases, ['serving', 'syncing', 'serving'])
  })

test('followHeads rejects a block that cannot be decoded, but not one that a reorg has removed halfway', async () => {
  for (const isRemoved of [false, true]) {
    const clock = createVirtualClock()
    let hash = HASH
    const client = { request: async () => ({ result: { number: '0x2', timestamp: '0x1', hash } }) }
    const conditions = new Map()
    const session = {
      deps: { client, clock, log: silent, metrics: createMasterMetrics(createMeterRegistry()) },
      headChanged: createNotify(),
      announced: new AnnouncedHeads(),
      conditions,
      phase: 'syncing',
      statusChanged() {},
    } as unknown as Session
    const advance = async (): Promise<never> => {
      if (isRemoved) hash = GENESIS
      throw new Fault('master/client-bad-response', 'a part of the block is null')
    }
    const blockTime = { recordHead() {} } as never
    void followHeads(session, { advance, head: () => LOCAL_HEAD }, blockTime, new AbortController().signal)
    session.headChanged.notify()
    await clock.advance(100)
    assert.equal(conditions.has('master/block-rejected'), !isRemoved)
  }
})

test('followHeads clears master/reorg-too-deep once the node has left that branch, even if it is not followed yet', async () => {
  for (const next of ['left', 'gap'] as const) {
    const clock = createVirtualClock()
    let hash = HASH
    const client = { request: async () => ({ result: { number: '0x2', timestamp: '0x1', hash } }) }
    const conditions = new Map()
    const session = {
      deps: { client, clock, log: silent, metrics: createMasterMetrics(createMeterRegistry()) },
      headChanged: createNotify(),
      announced: new AnnouncedHeads(),
      conditions,
      phase: 'syncing',
      statusChanged() {},
    } as unknown as Session
    const advance = async () => (hash === HASH ? 'tooDeep' : next)
    const blockTime = { recordHead() {} } as never
    void followHeads(session, { advance, head: () => LOCAL_HEAD }, blockTime, new AbortController().signal)
    const seen = []
    for (hash of [HASH, GENESIS]) {
      session.headChanged.notify()
      await clock.advance(100)
      seen.push(conditions.get('master/reorg-too-deep'))
    }
    assert.deepEqual(seen, [true, false], next)
  }
})

test('followHeads backs off while the node refuses every block, however often its head changes', async () => {
  const clock = createVirtualClock()
  const latest = () => ({
    number: `0x${Math.floor(clock.nowMs() / 100).toString(16)}`,
    timestamp: '0x1',
    hash: HASH,
  })
  const session = {
    deps: {
      client: { request: async () => ({ result: latest() }) },
      clock,
      log: silent,
      metrics: createMasterMetrics(createMeterRegistry()),
    },
    headChanged: createNotify(),
    announced: new AnnouncedHeads(),
    conditions: new Map(),
    phase: 'syncing',
    statusChanged() {},
  } as unknown as Session
  let attempts = 0
  const advance = async (): Promise<never> => {
    attempts++
    throw new Fault('master/client-error', 'refused')
  }
  const blockTime = { recordHead() {} } as never
  void followHeads(session, { advance, head: () => LOCAL_HEAD }, blockTime, new AbortController().signal)
  for (let ms = 0; ms < 30_000; ms += 100) {
    session.headChanged.notify()
    await clock.advance(100)
  }
  assert(attempts >= 10 && attempts <= 14, `${attempts} attempts`)
})
