import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Clock } from '#base/io/clock.ts'
import { type FollowHeadsParts, followHeads } from './follow-heads.ts'
import { createMasterMetrics } from './metrics.ts'
import { type PollParts, pollClient } from './poll-client.ts'
import { NodeHead } from './status/node-head.ts'
import { RecentBlocks } from './status/recent-blocks.ts'
import { SafeReports } from './status/safe-reports.ts'
import { createReportedState } from './testing/reported-state.ts'

const HASH = `0x${'11'.repeat(32)}`
const GENESIS = `0x${'22'.repeat(32)}`
const LOCAL_HEAD = { number: 1, hash: HASH as BlockHash }

/** Starts `followHeads` beside a node, with a walker that advances as the test says. */
function follow(client: object, clock: Clock, advance: FollowHeadsParts['walker']['advance']) {
  const conditions = new Map<string, boolean>()
  const parts = {
    deps: { client, clock, log: silent, metrics: createMasterMetrics(createMeterRegistry()) },
    walker: { advance, head: () => LOCAL_HEAD, hasFeedCrossed: () => false, isForkTooDeep: () => false },
    nodeHead: new NodeHead(),
    reported: createReportedState(conditions),
    conditions,
    recentBlocks: new RecentBlocks(),
    blockTime: { recordHead() {}, ms: () => undefined },
    statusChanged() {},
  }
  void followHeads(parts as unknown as FollowHeadsParts, new AbortController().signal)
  return parts
}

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
    const { deps, nodeHead, reported, blockTime } = follow(client, clock, async ({ number }) =>
      number === 0 ? 'left' : 'reached',
    )
    const pollParts = {
      options: { heartbeatMs: 1_000 },
      deps,
      isDevNode: true,
      nodeHead,
      blockTime,
      statusSource: { changed() {}, finality: () => undefined },
      safeReports: new SafeReports(() => undefined),
      stage: () => ({ kind: 'joining' }),
    } as unknown as PollParts
    void pollClient(pollParts, new AbortController().signal)
    const phases = []
    for (now of ['is well', failure, 'is well']) {
      await clock.advance(45_000)
      phases.push(reported.phase)
    }
    assert.deepEqual(phases, ['serving', 'syncing', 'serving'])
  })

test('followHeads rejects a block that cannot be decoded, but not one that a reorg has removed halfway', async () => {
  for (const isRemoved of [false, true]) {
    const clock = createVirtualClock()
    let hash = HASH
    const client = { request: async () => ({ result: { number: '0x2', timestamp: '0x1', hash } }) }
    const advance = async (): Promise<never> => {
      if (isRemoved) hash = GENESIS
      throw new Fault('master/client-bad-response', 'a part of the block is null')
    }
    const { nodeHead, conditions } = follow(client, clock, advance)
    nodeHead.changed.notify()
    await clock.advance(100)
    assert.equal(conditions.has('master/block-rejected'), !isRemoved)
  }
})

test('followHeads clears master/reorg-too-deep once the node has left that branch, even if it is not followed yet', async () => {
  for (const next of ['left', 'gap'] as const) {
    const clock = createVirtualClock()
    let hash = HASH
    const client = { request: async () => ({ result: { number: '0x2', timestamp: '0x1', hash } }) }
    const advance = async () => (hash === HASH ? 'tooDeep' : next)
    const { nodeHead, conditions } = follow(client, clock, advance)
    const seen = []
    for (hash of [HASH, GENESIS]) {
      nodeHead.changed.notify()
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
  const client = { request: async () => ({ result: latest() }) }
  let attempts = 0
  const advance = async (): Promise<never> => {
    attempts++
    throw new Fault('master/client-error', 'refused')
  }
  const { nodeHead } = follow(client, clock, advance)
  for (let ms = 0; ms < 30_000; ms += 100) {
    nodeHead.changed.notify()
    await clock.advance(100)
  }
  assert(attempts >= 10 && attempts <= 14, `${attempts} attempts`)
})
