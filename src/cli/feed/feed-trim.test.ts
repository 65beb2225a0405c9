import assert from 'node:assert/strict'
import test from 'node:test'
import { gatewayStatus } from '#gateway/testing/gateway-status.ts'
import type { GatewayStatus, ReplicaSummary } from '#gateway/status/status.ts'
import { findTrimBlocker, findFeedMismatch } from './feed-trim.ts'
import { fetchMasterPositions, type MasterPosition } from '#service/feed/master-positions.ts'

const replica = (id: string, position: number | null): ReplicaSummary => ({
  address: id,
  id,
  phase: position === null ? 'unreachable' : 'ready',
  position,
  head: position,
  lag: 0,
  inFlight: 0,
  streams: 1,
  routable: true,
  feedFirst: 0,
  feedCoverSeconds: null,
  feedSilentSeconds: 0,
  conditions: [],
  recordVersion: 1,
  phaseSeconds: 60,
  hasPartialState: false,
})
const status = (...replicas: readonly ReplicaSummary[]): GatewayStatus =>
  gatewayStatus({ replicas, masters: [] })
const master = (id: string, needsFrom: number, seen = [id]): MasterPosition => ({
  kind: 'ok',
  url: `http://${id}`,
  id,
  needsFrom,
  seen,
  states: {},
  source: 'execute',
  conditions: [],
})
const FLAGS = { acceptHistoryLoss: true, ignoreReplicas: false, ignoreMasters: true }
const checkReplicas = (before: number, statuses: readonly GatewayStatus[], flags = FLAGS) =>
  findTrimBlocker(before, { statuses, masters: [] }, flags) ?? 'may'
const MASTERS_ONLY = { acceptHistoryLoss: true, ignoreReplicas: true, ignoreMasters: false }
const checkMasters = (before: number, ...masters: readonly MasterPosition[]) =>
  findTrimBlocker(before, { statuses: [], masters }, MASTERS_ONLY) ?? 'may'

test('findTrimBlocker stops at the lowest replica position across all gateways', () => {
  const known = [status(replica('r1', 200), replica('r2', 150)), status(replica('r3', 99))]
  assert.equal(checkReplicas(100, known), 'may')
  assert.match(checkReplicas(101, known), /r3 is at position 99 .*no further than 100/)
  assert.match(checkReplicas(152, known.slice(0, 1)), /r2 is at position 150/)
})

test("findTrimBlocker rejects a trim while a replica's position is unknown, unless --ignore-replicas is set", () => {
  const unreachable = [status(replica('r1', 200), replica('r2', null))]
  assert.match(checkReplicas(10, unreachable), /r2 is unreachable/)
  assert.match(
    checkReplicas(10, [{ ...status(replica('r1', 200)), unlisted: ['r1', 'r3'] }]),
    /r3 is unreachable/,
  )
  assert.match(checkReplicas(10, []), /list the gateways/)
  assert.equal(checkReplicas(10, unreachable, { ...FLAGS, ignoreReplicas: true }), 'may')
  assert.match(
    checkReplicas(10, [], { ...FLAGS, acceptHistoryLoss: false, ignoreReplicas: true }),
    /--accept-history-loss/,
  )
})

test('findTrimBlocker stops at the oldest master checkpoint', () => {
  const both = ['m1', 'm2']
  assert.equal(checkMasters(99, master('m1', 200, both), master('m2', 99, both)), 'may')
  assert.match(
    checkMasters(100, master('m1', 200, both), master('m2', 99, both)),
    /m2 needs the feed from position 99 .*than 99,/,
  )
})

test("findTrimBlocker rejects a trim while a master's position is unknown, unless --ignore-masters is set", () => {
  assert.match(checkMasters(10), /list their HTTP addresses with --master/)
  assert.match(checkMasters(10, master('m1', 200, ['m1', 'm2'])), /m2 is a master of this feed/)
  const known = { statuses: [], masters: [] }
  assert.equal(findTrimBlocker(10, known, { ...MASTERS_ONLY, ignoreMasters: true }), undefined)
})

test('findTrimBlocker reports the address of an unreachable master and a remedy', async () => {
  const unreachable = await fetchMasterPositions(['http://127.0.0.1:1'], undefined)
  assert.match(
    checkMasters(10, master('m1', 200, ['m1', 'm2']), ...unreachable),
    /cannot get the position of the master at .*127\.0\.0\.1:1:.*--ignore-masters/,
  )
})

test('findFeedMismatch rejects a gateway that serves another cluster or generation', () => {
  const checkFeed = (cluster: string, generation?: number) =>
    findFeedMismatch({ identity: 'a', cluster, generation }, [status()]) ?? 'may'
  assert.deepEqual([checkFeed('c', 1), checkFeed('c')], ['may', 'may'])
  assert.match(checkFeed('c', 2), /serves c\/1, which is another feed/)
  assert.match(checkFeed('d'), /another feed/)
})

test('findFeedMismatch rejects a replica of an earlier feed with the same name', () => {
  const name = { identity: 'new', cluster: 'c', generation: 1 }
  const current = status({ ...replica('r1', 5), feed: 'new' })
  assert.equal(findFeedMismatch(name, [current]), undefined)
  const stale = status({ ...replica('r2', 900), feed: 'old' })
  assert.match(findFeedMismatch(name, [current, stale]) ?? '', /^r2 follows another feed/)
})

test('findTrimBlocker stops at the newest join point of any replica', () => {
  const known = [status({ ...replica('r1', 200), joinFrom: 50 }, { ...replica('r2', 200), joinFrom: 70 })]
  assert.equal(checkReplicas(70, known), 'may')
  assert.match(checkReplicas(71, known), /join point at position 70/)
})
