import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { configAtFork } from '#ethereum/chain/fork/reported-rules.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { silent } from '#base/io/logger.ts'
import { REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'
import { withView } from '#store/store.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { storedConfig } from '#store/stored-config.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createForkTracker, MISSED_HEARTBEATS_MAX } from './fork-schedule.ts'
import { forksAfter, NEVER } from '#ethereum/chain/fork/later-forks.ts'
import { borConfig, opConfig } from '#ethereum/chain/testing/other-configs.ts'

const LATER = 4_000_000_000
const blobs = (max: number) => ({ target: 1, max, baseFeeUpdateFraction: 9n })

function replica(json = configAtFork('prague', 1)) {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  const identity = {
    cluster: 'c',
    chainId: 1n,
    genesisHash: chain.genesis.header.hash,
    generation: 1,
    feed: 'f',
  }
  store.initialise(identity, chain.genesis)
  const first = chain.next({})
  store.commit((writer) => writer.apply(first))
  const given = parseChainConfig(json)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const conditions = createConditions(REPLICA_CONDITIONS, { log: silent, gauge: { set() {} } })
  const forks = createForkTracker(given, { store, sharedStatus, conditions })
  const receive = (by: string, ...announced: ScheduledFork[]) => {
    const head = { number: 1, hash: by === 'astray' ? chain.genesis.header.hash : first.block.header.hash }
    forks.onHeartbeat(by, { head, forks: announced }, (change) => store.commit(change) > 0)
    forks.updateConditions()
    return conditions.all()
  }
  const receiveStop = (stoppedAt: number | undefined) => {
    const head = { number: 9, hash: chain.genesis.header.hash }
    forks.onHeartbeat('m1', { head, ...(stoppedAt && { stoppedAt }) }, () => assert.fail('nothing is stored'))
    forks.updateConditions()
    return conditions.all()
  }
  return {
    receive,
    receiveStop,
    sharedStatus,
    now: first.block.header.timestamp,
    config: storedConfig(given, () => store, sharedStatus),
  }
}

test("an upcoming fork follows the masters' announcements as it is scheduled, moved and cancelled", () => {
  const { receive, config } = replica()
  const forks = () => [LATER, LATER + 1].map((time) => config.rulesAt(9, time).fork)
  receive('m1', { key: 'osakaTime', at: LATER })
  assert.deepEqual(forks(), ['osaka', 'osaka'])
  receive('m1', { key: 'osakaTime', at: LATER + 1 })
  assert.deepEqual(forks(), ['prague', 'osaka'])
  receive('m1')
  assert.deepEqual(forks(), ['prague', 'prague'])
})

test('calls are forwarded from the time on which the masters disagree, until their nodes agree', () => {
  const { receive, config } = replica()
  receive('m1', { key: 'osakaTime', at: LATER })
  assert.deepEqual(receive('m2'), ['fork/schedules-differ']) // its node is not upgraded yet
  assert.equal(config.rulesAt(9, LATER - 1).fork, 'prague')
  assert.throws(() => config.rulesAt(9, LATER), { code: 'chain/unknown-fork' })
  assert.deepEqual(receive('m2', { key: 'osakaTime', at: LATER }), [])
  assert.equal(config.rulesAt(9, LATER).fork, 'osaka')
})

test("a node that follows the cluster's chain overrules one that has left it at a fork", () => {
  const postponed = replica()
  const osaka = { key: 'osakaTime', at: postponed.now }
  postponed.receive('astray', osaka)
  assert.deepEqual(postponed.receive('m1'), [])
  assert.equal(postponed.config.rulesAt(1, postponed.now).fork, 'prague')

  const missed = replica({ ...configAtFork('prague', 1), osakaTime: postponed.now })
  assert.deepEqual(missed.receive('astray', { ...osaka, at: NEVER }), ['fork/no-rules'])
  assert.deepEqual(missed.receive('m1'), [])
  assert.equal(missed.config.rulesAt(1, missed.now).fork, 'osaka')
})

test("calls are forwarded if a node on the cluster's chain denies a fork that has activated", () => {
  const { receive, config, now } = replica()
  receive('m1', { key: 'osakaTime', at: now })
  for (const at of [NEVER, LATER])
    assert.deepEqual(receive('m1', { key: 'osakaTime', at }), ['fork/no-rules'])
  assert.throws(() => config.rulesAt(1, now), { code: 'chain/unknown-fork' })
})

test('a mismatch lasts only as long as a master announces it', () => {
  const { receive, config, now } = replica()
  receive('m2')
  for (let i = 0; i < 2; i++)
    assert.deepEqual(receive('m1', { key: 'mismatchTime', at: 1 }), ['fork/no-rules'])
  assert.throws(() => config.rulesAt(1, now), { code: 'chain/unknown-fork', message: /may have other rules/ })
  assert.deepEqual(receive('m1'), [])
  assert.equal(config.rulesAt(1, now).fork, 'prague')
})

test('an activated fork is kept when no master announces it any more', () => {
  const { receive, config, now } = replica()
  receive('m1', { key: 'bpoTime', at: now, blob: blobs(15) })
  receive('m1', { key: 'bpoTime', at: LATER, blob: blobs(21) })
  assert.deepEqual(
    [now - 1, now, LATER].map((time) => config.rulesAt(9, time).blob?.max),
    [9, 15, 21],
  )
})

test('an upgraded master names a fork that an older one cannot, and further heartbeats write nothing', () => {
  const { receive, sharedStatus } = replica()
  assert.deepEqual(receive('old', { key: 'unnamedTime', at: LATER }), ['fork/ahead'])
  for (let i = 0; i < 3; i++) {
    assert.deepEqual(receive('new', { key: 'osakaTime', at: LATER }), [])
    assert.deepEqual(receive('old', { key: 'unnamedTime', at: LATER }), [])
  }
  assert.equal(sharedStatus.forksRevision(), 2)
})

test('a coming fork needs no upgrade of a replica on a chain whose rules have ended', () => {
  const everest = { key: 'base.everestTime', at: LATER, isTrusted: false }
  const azul = { key: 'base.azulTime', at: 0, isTrusted: false }

  assert.deepEqual(replica(opConfig(1)).receive('m1', everest), ['fork/ahead'])
  assert.deepEqual(replica({ ...opConfig(1), base: { azul: 0 } }).receive('m1', azul, everest), [
    'fork/no-rules',
  ])
})

test('the forks of a master that is down expire', () => {
  const { receive } = replica()
  assert.deepEqual(receive('m1', { key: 'moonTime', at: LATER }), ['fork/ahead'])
  for (let i = 0; i < MISSED_HEARTBEATS_MAX; i++) receive('m2')
  assert.deepEqual(receive('m2'), [])
})

test('a stopped master is reported without any fork, unless another master has published its block', () => {
  const { receiveStop } = replica()
  assert.deepEqual([2, 1, 2, undefined].map(receiveStop), [['fork/stopped'], [], ['fork/stopped'], []])
})

test('a start block has no rules while its child is on the way, and then counts like that child', () => {
  const chain = createChainBuilder()
  const { header } = chain.next({}).block
  const store = openStore(memoryKeyValue(), { compress: stored })
  const identity = { cluster: 'c', chainId: 1n, genesisHash: header.parentHash, generation: 1, feed: 'f' }
  store.initialise(identity, { header, hashesBelow: new Uint8Array() })
  const config = parseChainConfig(configAtFork('prague', 1))
  const head = { head: header, safe: header, finalized: header, position: 0 }
  const check = (announcedNumber: number) => () =>
    withView(store, (storeView) => requireRules({ storeView, head, config, announcedNumber }, 1))
  check(1)()
  assert.throws(check(2), { code: 'chain/unknown-fork' })
  const none = new Uint8Array()
  const before = { exists: none, nonces: none, balances: none, codeHashes: none, slotValues: none }
  const child = { ...chain.next({}), before }
  store.commit((writer) => writer.apply({ ...child, withoutRules: true }))
  assert.throws(check(1), { code: 'chain/unknown-fork' })
  store.commit((writer) => void writer.undo())
  store.commit((writer) => writer.apply(child))
  check(9)()
})

test('a fork without its required parameters is unknown', () => {
  const { receive, config, now } = replica()
  assert.deepEqual(receive('m1', { key: 'bpo1Time', at: now }), ['fork/passed'])
  assert.throws(() => config.rulesAt(1, now), { code: 'chain/unknown-fork' })
})

test('a cancelled fork is not kept just because one node activated it on its own chain', () => {
  const { receive, now } = replica()
  assert.deepEqual(receive('astray', { key: 'unnamedTime', at: now }), ['fork/passed'])
  assert.deepEqual(receive('astray'), [])
})

test('an address that bor schedules by block number is propagated like a fork', () => {
  const [first, second] = ['11', '22'].map((byte) => `0x${byte.repeat(20)}`)
  const burning = (burntContract: object) => ({ ...borConfig(137), bor: { burntContract } })
  const { receive, config } = replica(burning({ 0: first }))
  const upgraded = burning({ 0: first, 50: second })
  assert.deepEqual(receive('m1', ...forksAfter(upgraded, { number: 0, timestamp: 0 })), [])
  assert.deepEqual(
    [49, 50].map((number) => config.rulesAt(number, 0).set.evmRules?.baseFeeRecipient?.[0]),
    [0x11, 0x22],
  )
})

test('receipts keep their rules while the operator gives the masters the trust setting one by one', () => {
  const { receive, config, now } = replica()
  const fork = { key: 'futureTime', at: now }
  receive('m1', { ...fork, isTrusted: true })
  receive('m2', { ...fork, isTrusted: false })
  assert.throws(() => config.rulesAt(1, now), { code: 'chain/unknown-fork' })
  assert.equal(config.executedRulesAt?.(1, now).fork, 'prague')
  receive('m1', fork) // a newer release, which has rules for it
  assert.throws(() => config.executedRulesAt?.(1, now), { code: 'chain/unknown-fork' })
})
