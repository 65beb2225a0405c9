/**
 * Checks the fork schedule of a replica during catch-up, at every point where it may serve a request or be
 * killed.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import { runApplier } from '#replica/replica.ts'
import { CATCH_UP_BLOCKS_MIN } from '#replica/sync/follow/catch-up.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { announcedStore } from '#replica/sync/testing/announced-store.ts'
import { heartbeatAt, Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { feedWithGap } from '#replica/sync/testing/gap.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { configAtFork } from '#ethereum/chain/fork/reported-rules.ts'
import { storedConfig } from '#store/stored-config.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const FAR = CATCH_UP_BLOCKS_MIN + 20
const config = parseChainConfig(configAtFork('prague', 1))

function heartbeatWith(frame: Frame, ...forks: ScheduledFork[]): Heartbeat {
  return { ...(heartbeatAt(refOf(frame.block.header)) as Heartbeat), forks }
}

/** Follows the feed until the replica is ready. Returns the fork that readers see at each head of the store. */
async function forksAtHeads(feed: Feed): Promise<ReadonlyMap<number, string>> {
  const kv = memoryKeyValue()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const stop = new AbortController()
  const seen = new Map<number, string>()
  const rules = storedConfig(config, () => store, sharedStatus)
  let isOpen = false
  const watched: KeyValue = {
    ...kv,
    write(change) {
      const done = kv.write(change)
      const header = isOpen && withView(store, (view) => view.header(view.heads.head.number))
      if (header && !seen.has(header.number))
        seen.set(header.number, rules.rulesAt(header.number, header.timestamp).fork)
      return done
    },
  }
  const store = openStore(watched, { compress: stored })
  const { genesis } = feed.chain
  await runApplier(
    { ...REPLICA_DEFAULTS, horizon: { kind: 'blocks', blocks: 4 }, verify: 'digest', staleAfterMs: 600_000 },
    {
      sharedStatus,
      compress: stored,
      clock: createVirtualClock(),
      log: silent,
      store: { ...announcedStore(store, sharedStatus), commit: store.commit },
      genesis: { ...genesis, config: { ...config, chainId: genesis.config.chainId } },
      metrics: createApplierMetrics(createMeterRegistry()),
      openLog: async () => feed.log,
      rpcThreads: {
        serve() {},
        post({ kind }) {
          isOpen ||= kind === 'opened'
          if (sharedStatus.isReady()) stop.abort()
        },
      },
    },
    stop.signal,
  )
  return seen
}

for (const [what, announcedUntil] of [
  ['that masters still announce', FAR],
  ['that masters announced only until it activated', 20],
] as const)
  test(`the last block of a catch-up batch has the rules of a fork ${what}`, async () => {
    const feed = new Feed()
    await feed.begin()
    const frames = feed.branch(undefined, '', FAR)
    const osaka = { key: 'osakaTime', at: (frames[10] as Frame).block.header.timestamp }
    for (const [i, frame] of frames.entries()) {
      const heartbeat = i < announcedUntil ? heartbeatWith(frame, osaka) : heartbeatWith(frame)
      await feed.publish('m1', ...partsOf(frame), headAt(frame, frame), heartbeat)
    }
    const seen = await forksAtHeads(feed)
    assert.deepEqual([seen.has(FAR - 5), seen.get(FAR - 4), seen.get(FAR)], [false, 'osaka', 'osaka'])
  })

test('the start block after a gap has the rules of a fork announced before the gap', async () => {
  const { feed, last } = await feedWithGap((first) =>
    Array(FAR).fill(heartbeatWith(first, { key: 'osakaTime', at: 1 })),
  )
  const seen = await forksAtHeads(feed)
  assert.deepEqual(
    [seen.has(301), seen.get(500), seen.get(last.block.header.number)],
    [false, 'osaka', 'osaka'],
  )
})
