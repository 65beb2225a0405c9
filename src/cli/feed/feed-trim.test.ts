import assert from 'node:assert/strict'
import test from 'node:test'
import { gatewayStatus } from '#gateway/testing/gateway-status.ts'
import type { GatewayStatus, ReplicaSummary } from '#gateway/status/status.ts'
import { whyNotTrim, whyOtherFeed } from './feed-trim.ts'
import { fetchMasterPositions, type MasterPlace } from './master-place.ts'

const replica = (id: string, position: number | null): ReplicaSummary => ({
  ...{ address: id, id, phase: position === null ? 'unreachable' : 'ready', position },
  ...{ head: position, lag: 0, inFlight: 0, streams: 1, routable: true },
  ...{ feedFirst: 0, feedCoverSeconds: null, feedSilentSeconds: 0, conditions: [], recordVersion: 1 },
  ...{ phaseSeconds: 60, hasPartialState: false },
})
const status = (...replicas: readonly ReplicaSummary[]): GatewayStatus =>
  gatewayStatus({ replicas, masters: [] })
const master = (id: string, needsFrom: number, seen = [id]): MasterPlace => ({
  ...{
    kind: 'ok',
    url: `http://${id}`,
    id,
    needsFrom,
    seen,
    states: {},
    source: 'execute',
    conditions: [],
  },
})
const SAID = { acceptHistoryLoss: true, ignoreReplicas: false, ignoreMasters: true }
const why = (before: number, statuses: readonly GatewayStatus[], said = SAID) =>
  whyNotTrim(before, { statuses, masters: [] }, said) ?? 'may'
const MASTERS_ALONE = { acceptHistoryLoss: true, ignoreReplicas: true, ignoreMasters: false }
const whyMasters = (before: number, ...masters: readonly MasterPlace[]) =>
  whyNotTrim(before, { statuses: [], masters }, MASTERS_ALONE) ?? 'may'

test('findTrimBlocker stops at the lowest replica position across all gateways', () => {
  const known = [status(replica('r1', 200), replica('r2', 150)), status(replica('r3', 99))]
  assert.equal(why(100, known), 'may')
  assert.match(why(101, known), /r3 is at position 99 .*no further than 100/)
  assert.match(why(152, known.slice(0, 1)), /r2 is at position 150/)
})

test("findTrimBlocker rejects a trim while a replica's position is unknown, unless --ignore-replicas is set", () => {
  const away = [status(replica('r1', 200), replica('r2', null))]
  assert.match(why(10, away), /r2 is unreachable/)
  assert.match(why(10, [{ ...status(replica('r1', 200)), unlisted: ['r1', 'r3'] }]), /r3 is unreachable/)
  assert.match(why(10, []), /list the gateways/)
  assert.equal(why(10, away, { ...SAID, ignoreReplicas: true }), 'may')
  assert.match(
    why(10, [], { ...SAID, acceptHistoryLoss: false, ignoreReplicas: true }),
    /--accept-history-loss/,
  )
})

test('findTrimBlocker stops at the oldest master checkpoint', () => {
  const both = ['m1', 'm2']
  assert.equal(whyMasters(99, master('m1', 200, both), master('m2', 99, both)), 'may')
  assert.match(
    whyMasters(100, master('m1', 200, both), master('m2', 99, both)),
    /m2 needs the feed from position 99 .*than 99,/,
  )
})

test("findTrimBlocker rejects a trim while a master's position is unknown, unless --ignore-masters is set", () => {
  assert.match(whyMasters(10), /list their HTTP addresses with --master/)
  assert.match(whyMasters(10, master('m1', 200, ['m1', 'm2'])), /m2 is a master of this feed/)
  const known = { statuses: [], masters: [] }
  assert.equal(whyNotTrim(10, known, { ...MASTERS_ALONE, ignoreMasters: true }), undefined)
})

test('findTrimBlocker ignores retired masters but still protects the others', () => {
  const masters = [master('m1', 200, ['m1', 'm2', 'm3'])]
  const whyWith = (before: number, ...retired: string[]) =>
    whyNotTrim(before, { statuses: [], masters }, { ...MASTERS_ALONE, retired }) ?? 'may'
  assert.match(whyWith(200, 'm2'), /m3 is a master of this feed.* --retired m3 /)
  assert.equal(whyWith(200, 'm2', 'm3'), 'may')
  assert.match(whyWith(201, 'm2', 'm3'), /m1 needs the feed/)
})

test('findTrimBlocker reports the address of an unreachable master and a remedy', async () => {
  const away = await fetchMasterPositions(['http://127.0.0.1:1'], undefined)
  assert.match(
    whyMasters(10, master('m1', 200, ['m1', 'm2']), ...away),
    /cannot get the position of the master at .*127\.0\.0\.1:1:.*--ignore-masters/,
  )
})

test('findFeedMismatch rejects a gateway that serves another cluster or generation', () => {
  const whyOf = (cluster: string, generation?: number) =>
    whyOtherFeed({ cluster, generation }, [status()]) ?? 'may'
  assert.deepEqual([whyOf('c', 1), whyOf('c')], ['may', 'may'])
  assert.match(whyOf('c', 2), /serves c\/1, which is another feed/)
  assert.match(whyOf('d'), /another feed/)
})

test('findTrimBlocker stops at the newest join point of any replica', () => {
  const known = [status({ ...replica('r1', 200), joinFrom: 50 }, { ...replica('r2', 200), joinFrom: 70 })]
  assert.equal(why(70, known), 'may')
  assert.match(why(71, known), /join point at position 70/)
})
