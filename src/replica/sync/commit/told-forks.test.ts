import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/core.ts'
import { parseChainConfig } from '#chain/fork/fork-schedule.ts'
import { configOf } from '#chain/fork/reported-rules.ts'
import type { ToldFork } from '#chain/fork/rules.ts'
import { createConditions } from '#telemetry/conditions.ts'
import { silent } from '#io/logger.ts'
import { REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { openStore } from '#store/open-store.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { storedConfig } from '#store/stored-config.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createToldForks, MISSED_BEATS_MAX } from './told-forks.ts'
import { forksAfter } from '#chain/fork/later-forks.ts'
import { borConfig } from '#chain/testing/other-configs.ts'

const LATER = 4_000_000_000
const blobs = (max: number) => ({ target: 1, max, baseFeeUpdateFraction: 9n })

function replica(json = configOf('prague', 1)) {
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
  const [given, board] = [parseChainConfig(json), createBoard(new SharedArrayBuffer(BOARD_BYTES))]
  const conditions = createConditions(REPLICA_CONDITIONS, { log: silent, gauge: { set() {} } })
  const forks = createToldForks(given, { store, board, conditions })
  const hear = (by: string, ...told: ToldFork[]) => {
    const head = { number: 1, hash: by === 'astray' ? chain.genesis.header.hash : first.block.header.hash }
    forks.hear(by, { head, forks: told }, (change) => store.commit(change) > 0)
    forks.tell()
    return conditions.all()
  }
  return { hear, board, now: first.block.header.timestamp, config: storedConfig(given, () => store, board) }
}

test("an upcoming fork follows the masters' announcements as it is scheduled, moved and cancelled", () => {
  const { hear, config } = replica()
  const forks = () => [LATER, LATER + 1].map((time) => config.rulesAt(9, time).fork)
  hear('m1', { key: 'osakaTime', at: LATER })
  hear('m2') // its client is not upgraded yet
  assert.deepEqual(forks(), ['osaka', 'osaka'])
  hear('m1', { key: 'osakaTime', at: LATER + 1 })
  assert.deepEqual(forks(), ['prague', 'osaka'])
  hear('m1')
  assert.deepEqual(forks(), ['prague', 'prague'])
})

test('an activated fork is kept when no master announces it any more', () => {
  const { hear, config, now } = replica()
  hear('m1', { key: 'bpoTime', at: now, blob: blobs(15) })
  hear('m1', { key: 'bpoTime', at: LATER, blob: blobs(21) })
  assert.deepEqual(
    [now - 1, now, LATER].map((time) => config.rulesAt(9, time).blob?.max),
    [9, 15, 21],
  )
})

test('an upgraded master names a fork that an older one cannot, and further heartbeats write nothing', () => {
  const { hear, board } = replica()
  assert.deepEqual(hear('old', { key: 'unnamedTime', at: LATER }), ['fork/ahead'])
  for (let i = 0; i < 3; i++) {
    assert.deepEqual(hear('new', { key: 'osakaTime', at: LATER }), [])
    assert.deepEqual(hear('old', { key: 'unnamedTime', at: LATER }), [])
  }
  assert.equal(board.forksRevision(), 2)
})

test('the forks of a master that is down expire', () => {
  const { hear } = replica()
  assert.deepEqual(hear('m1', { key: 'moonTime', at: LATER, isRefused: true }), ['fork/stopped'])
  for (let i = 0; i < MISSED_BEATS_MAX; i++) hear('m2')
  assert.deepEqual(hear('m2'), [])
})

test('a fork without its required parameters is unknown', () => {
  const { hear, config, now } = replica()
  assert.deepEqual(hear('m1', { key: 'bpo1Time', at: now }), ['fork/passed'])
  assert.throws(() => config.rulesAt(1, now), { code: 'chain/unknown-fork' })
})

test('a cancelled fork is not kept just because one client activated it on its own chain', () => {
  const { hear, now } = replica()
  assert.deepEqual(hear('astray', { key: 'unnamedTime', at: now, isRefused: true }), ['fork/passed'])
  assert.deepEqual(hear('astray'), [])
})

test('an address that bor schedules by block number is propagated like a fork', () => {
  const [first, second] = ['11', '22'].map((byte) => `0x${byte.repeat(20)}`)
  const { hear, config } = replica(borConfig(137, { burntContract: { 0: first } }))
  const upgraded = borConfig(137, { burntContract: { 0: first, 50: second } })
  assert.deepEqual(hear('m1', ...forksAfter(upgraded, { number: 0, timestamp: 0 })), [])
  assert.deepEqual(
    [49, 50].map((number) => config.rulesAt(number, 0).set.core?.baseFeeRecipient?.[0]),
    [0x11, 0x22],
  )
})
