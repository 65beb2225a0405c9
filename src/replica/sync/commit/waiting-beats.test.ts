/**
 * Checks the fork schedule of a replica during catch-up, at every point where it may serve a request or be
 * killed.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/core.ts'
import { type Frame, refOf } from '#chain/block/frame.ts'
import type { ToldFork } from '#chain/fork/rules.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import type { Beat } from '#feed/records/records.ts'
import { followFeed } from '#replica/sync/follow/follow-feed.ts'
import { CATCH_UP_BLOCKS_MIN } from '#replica/sync/follow/catch-up.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { announcedStore } from '#replica/sync/testing/announced-store.ts'
import { beatAt, Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { feedWithGap } from '#replica/sync/testing/gap.ts'
import { openStore } from '#store/open-store.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { inSnapshot } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { parseChainConfig } from '#chain/fork/fork-schedule.ts'
import { configOf } from '#chain/fork/reported-rules.ts'
import { storedConfig } from '#store/stored-config.ts'

const FAR = CATCH_UP_BLOCKS_MIN + 20
const config = parseChainConfig(configOf('prague', 1))

function beatWith(frame: Frame, ...forks: ToldFork[]): Beat {
  return { ...(beatAt(refOf(frame.block.header)) as Beat), forks }
}

/** Follows the feed until the replica is ready. Returns the fork that readers see at each head of the store. */
async function forksAtHeads(feed: Feed): Promise<ReadonlyMap<number, string>> {
  const [kv, board, stop] = [
    memoryKeyValue(),
    createBoard(new SharedArrayBuffer(BOARD_BYTES)),
    new AbortController(),
  ]
  const seen = new Map<number, string>()
  const rules = storedConfig(config, () => store, board)
  let isOpen = false
  const watched: KeyValue = {
    ...kv,
    write(change) {
      const done = kv.write(change)
      const header = isOpen && inSnapshot(store, (view) => view.header(view.heads.head.number))
      if (header && !seen.has(header.number))
        seen.set(header.number, rules.rulesAt(header.number, header.timestamp).fork)
      return done
    },
  }
  const store = openStore(watched, { compress: stored })
  const { genesis } = feed.chain
  await followFeed(
    { horizon: { kind: 'blocks', blocks: 4 }, verify: 'digest', prove: 'receipts', staleAfterMs: 600_000 },
    {
      ...{ board, compress: stored, clock: createVirtualClock(), log: silent },
      store: { ...announcedStore(store, board), commit: store.commit },
      genesis: { ...genesis, config: { ...config, chainId: genesis.config.chainId } },
      metrics: createApplierMetrics(createMeterRegistry()),
      openLog: async () => feed.log,
      answerers: {
        onMessage() {},
        post({ kind }) {
          isOpen ||= kind === 'opened'
          if (board.isReady()) stop.abort()
        },
      },
    },
    stop.signal,
  )
  return seen
}

for (const [what, toldUntil] of [
  ['that masters still announce', FAR],
  ['that masters announced only until it activated', 20],
] as const)
  test(`the last block of a catch-up batch has the rules of a fork ${what}`, async () => {
    const feed = new Feed()
    await feed.begin()
    const frames = feed.branch(undefined, '', FAR)
    const osaka = { key: 'osakaTime', at: (frames[10] as Frame).block.header.timestamp }
    for (const [i, frame] of frames.entries()) {
      const beat = i < toldUntil ? beatWith(frame, osaka) : beatWith(frame)
      await feed.say('m1', ...partsOf(frame), headAt(frame, frame), beat)
    }
    const seen = await forksAtHeads(feed)
    assert.deepEqual([seen.has(FAR - 5), seen.get(FAR - 4), seen.get(FAR)], [false, 'osaka', 'osaka'])
  })

test('the start block after a gap has the rules of a fork announced before the gap', async () => {
  const { feed, last } = await feedWithGap((first) =>
    Array(FAR).fill(beatWith(first, { key: 'osakaTime', at: 1 })),
  )
  const seen = await forksAtHeads(feed)
  assert.deepEqual(
    [seen.has(301), seen.get(500), seen.get(last.block.header.number)],
    [false, 'osaka', 'osaka'],
  )
})
