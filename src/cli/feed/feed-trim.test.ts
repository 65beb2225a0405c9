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
    kind: 'kept',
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

test('a feed is trimmed no further than the replica that stands lowest, whichever gateway knows it', () => {
  const known = [status(replica('r1', 200), replica('r2', 150)), status(replica('r3', 99))]
  assert.equal(why(100, known), 'may')
  assert.match(why(101, known), /r3 stands at 99 .*no further than 100/)
  assert.match(why(152, known.slice(0, 1)), /r2 stands at 150/)
})

test('where nobody knows where a replica stands nothing is trimmed, unless it may be lost', () => {
  const away = [status(replica('r1', 200), replica('r2', null))]
  assert.match(why(10, away), /r2 is away/)
  assert.match(why(10, [{ ...status(replica('r1', 200)), unlisted: ['r1', 'r3'] }]), /r3 is away/)
  assert.match(why(10, []), /name the gateways/)
  assert.equal(why(10, away, { ...SAID, ignoreReplicas: true }), 'may')
  assert.match(
    why(10, [], { ...SAID, acceptHistoryLoss: false, ignoreReplicas: true }),
    /--accept-history-loss/,
  )
})

test('a feed is trimmed no further than the checkpoint of the master that has kept least', () => {
  const both = ['m1', 'm2']
  assert.equal(whyMasters(99, master('m1', 200, both), master('m2', 99, both)), 'may')
  assert.match(
    whyMasters(100, master('m1', 200, both), master('m2', 99, both)),
    /m2 would need .* 99 on .*than 99,/,
  )
})

test('where nobody knows what a master has kept nothing is trimmed, unless it may be lost', () => {
  assert.match(whyMasters(10), /name their HTTP ports with --master/)
  assert.match(whyMasters(10, master('m1', 200, ['m1', 'm2'])), /m2 is a master of this feed/)
  const known = { statuses: [], masters: [] }
  assert.equal(whyNotTrim(10, known, { ...MASTERS_ALONE, ignoreMasters: true }), undefined)
})

test('a retired master stops no trim, and the others stay protected', () => {
  const masters = [master('m1', 200, ['m1', 'm2', 'm3'])]
  const whyWith = (before: number, ...retired: string[]) =>
    whyNotTrim(before, { statuses: [], masters }, { ...MASTERS_ALONE, retired }) ?? 'may'
  assert.match(whyWith(200, 'm2'), /m3 is a master of this feed.* --retired m3 /)
  assert.equal(whyWith(200, 'm2', 'm3'), 'may')
  assert.match(whyWith(201, 'm2', 'm3'), /m1 would need/)
})

test('a master that is away is named, with what can be done', async () => {
  const away = await fetchMasterPositions(['http://127.0.0.1:1'], undefined)
  assert.match(
    whyMasters(10, master('m1', 200, ['m1', 'm2']), ...away),
    /127\.0\.0\.1:1 does not say where it stands.*--ignore-masters/,
  )
})

test('the gateways of another feed permit no trim', () => {
  const whyOf = (cluster: string, generation?: number) =>
    whyOtherFeed({ cluster, generation }, [status()]) ?? 'may'
  assert.deepEqual([whyOf('c', 1), whyOf('c')], ['may', 'may'])
  assert.match(whyOf('c', 2), /serves c\/1, which is another feed/)
  assert.match(whyOf('d'), /another feed/)
})

test('a feed keeps the newest join point that a replica offers', () => {
  const known = [status({ ...replica('r1', 200), joinFrom: 50 }, { ...replica('r2', 200), joinFrom: 70 })]
  assert.equal(why(70, known), 'may')
  assert.match(why(71, known), /join point at position 70/)
})
