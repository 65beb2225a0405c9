import assert from 'node:assert/strict'
import test from 'node:test'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { silent } from '#base/io/logger.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import { heartbeatAt } from '#replica/sync/testing/feed.ts'
import { feedWithGap } from '#replica/sync/testing/gap.ts'
import type { TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import { hasGapAfter, joinCheckFromRecords } from '#cluster/snapshot/repository/feed-coverage.ts'
import { restoreIfNeeded } from '#cluster/snapshot/restore/restore.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { liveStore } from './live-store.ts'

test('a replica skips a snapshot from before a feed gap, but a master does not', async () => {
  const { take, feed, blocks, repository, objects } = await liveStore(9)
  const taken = await take({ checkpointAt: async () => Uint8Array.of(1) })
  await objects.remove(`manifests/${taken.id}`)
  const old = await repository.publish({ ...taken, hasPlainKeys: false })
  const restored = async (takes: 'state' | 'checkpoint'): Promise<Manifest[]> => {
    const all: Manifest[] = []
    const restore = async (one: Manifest) => void all.push(one)
    await restoreIfNeeded(
      { cursor: undefined, needs: takes, restore },
      { feed: feed.log, repository, log: silent },
    )
    return all
  }
  assert.deepEqual(await restored('state'), [old])
  const { header } = blocks.at(-1) as TestBlock
  const startBlock = { chainConfig: '{}', hashesBelow: new Uint8Array(0) }
  await feed.publish('m1', {
    kind: 'rebase',
    after: old.block,
    base: refOf(header),
    baseHeader: header.rlp,
    startBlock,
  })
  assert.deepEqual([await restored('state'), await restored('checkpoint')], [[], [old]])
  // This one lacks a chunk, so the old one is tried first.
  const young = await repository.publish({
    ...old,
    block: refOf(header),
    position: old.position + 1,
    lastDigest: undefined,
    checkpoint: { hash: '0'.repeat(64), bytes: 1 },
  })
  assert.deepEqual(await restored('state'), [young])
  const lost = { ...young, lastDigest: old.lastDigest }
  assert.match((await joinCheckFromRecords(feed.log, [lost]))(lost) ?? '', /has lost the record/)
})

test('hasGapAfter and joinCheckFromRecords detect a gap from heartbeats that report the start block, or else by reading the feed', async () => {
  for (const isReported of [false, true]) {
    const { feed, last } = await feedWithGap()
    const { next } = await feed.log.bounds()
    const reported = isReported ? { startBlockNumber: 500, readTo: next + 1 } : {}
    await feed.publish('m1', heartbeatAt(refOf(last.block.header)))
    await feed.publish(
      'm1',
      ...Array<Heartbeat>(100).fill({ ...(heartbeatAt(refOf(last.block.header)) as Heartbeat), ...reported }),
    )
    const starts: number[] = []
    const log: RecordLog = {
      ...feed.log,
      read: (from, limit) => (starts.push(from), feed.log.read(from, limit)),
    }
    const isVoid = (number: number, position: number) =>
      hasGapAfter(log, { block: { number }, position } as Manifest)
    assert.deepEqual([await isVoid(301, 3), await isVoid(503, next)], [true, false])
    const identity = await log.identity()
    const snapshots = [
      { feed: identity, block: { number: 301 }, position: 3 },
      { feed: identity, block: { number: 503 }, position: next },
    ] as Manifest[]
    assert.deepEqual(snapshots.map(await joinCheckFromRecords(log, snapshots)).map(Boolean), [true, false])
    assert.equal(Math.min(...starts) > next, isReported)
  }
})

test('an ignored rebase record is not a gap, but only a heartbeat from a master that has read it shows that', async () => {
  const { feed, last } = await feedWithGap()
  const { header } = last.block
  const block = refOf(header)
  const { next: position } = await feed.log.bounds()
  const startBlock = { chainConfig: '{}', hashesBelow: new Uint8Array(0) }
  await feed.publish('m2', { kind: 'rebase', after: block, base: block, baseHeader: header.rlp, startBlock })
  const isVoidAfter = async (heartbeats: number, readTo: number): Promise<boolean> => {
    await feed.publish(
      'm1',
      ...Array<Heartbeat>(heartbeats).fill({
        ...(heartbeatAt(block) as Heartbeat),
        startBlockNumber: 500,
        readTo,
      }),
    )
    return hasGapAfter(feed.log, { block, position } as Manifest)
  }
  assert.equal(await isVoidAfter(1, position), true)
  assert.equal(await isVoidAfter(1, position + 1), false)
  assert.equal(await isVoidAfter(100, position), true, 'a master that lags hides no rebase')
})
