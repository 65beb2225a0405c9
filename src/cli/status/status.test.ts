import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import type { GatewayStatus, ReplicaSummary } from '#gateway/status/status.ts'
import { gatewayStatus } from '#gateway/testing/gateway-status.ts'
import { fetchMasterPositions, type MasterPosition } from '#service/feed/master-positions.ts'
import { statusFrom } from '#cluster/status/testing/cut-cluster.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import { statusOfGateway } from '#cluster/status/testing/reports.ts'
import { renderMasters, renderStatus } from './status.ts'
import { type ConditionCode, toConditionCode } from '#base/telemetry/condition-table.ts'

const renderGateway = (status: GatewayStatus): string =>
  renderStatus(statusOfGateway(status), { showsAll: true })

const masterAt = (
  id: string,
  needsFrom: number,
  conditions: readonly ConditionCode[] = [],
): MasterPosition => ({
  kind: 'ok',
  url: `http://${id}:1`,
  id,
  needsFrom,
  conditions,
  seen: ['m1', 'm2', 'm3'],
  source: 'witness',
  states: { m1: 'serving', m2: 'is unresponsive', m3: 'is 20 blocks behind' },
})

test('renderMasters prints one row per master with its state and restart position', () => {
  const rows = renderMasters([
    masterAt('m1', 42),
    { kind: 'unavailable', url: 'http://b:1', reason: 'HTTP 401' },
    masterAt('m3', 8, ['master/client-behind']),
  ]).split('\n')
  assert.match(rows[0] ?? '', /^master +state +source +restart position +address$/)
  assert.match(rows[1] ?? '', /^m1 +serving +witness +42 +http:\/\/m1:1$/)
  assert.match(rows[2] ?? '', /^m2 +is unresponsive +– +– +http:\/\/b:1 is unavailable: HTTP 401$/)
  assert.match(rows[3] ?? '', /^m3 +is 20 blocks behind +witness +8 +http:\/\/m3:1$/)
  assert.match(rows[4] ?? '', /^ {2}m3: the node is behind .*\(master\/client-behind\)/)
  assert.deepEqual(rows.slice(5), [''])
})

test('renderMasters lists a master that is missing from --master as not queried', () => {
  const rows = renderMasters([masterAt('m1', 42), masterAt('m3', 8)]).split('\n')
  assert.match(rows[3] ?? '', /^m2 +is unresponsive +– +– +not queried: add it to --master$/)
})

const replica = (more: Partial<ReplicaSummary>): ReplicaSummary => ({
  address: `127.0.0.1:2415${more.id?.at(-1) ?? 1}`,
  id: 'r1',
  phase: 'ready',
  position: 9,
  head: 7,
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
  ...more,
})

test('renderStatus shows replica readiness and conditions as /ready reports them', () => {
  const status: GatewayStatus = {
    ...gatewayStatus({ replicas: [], masters: [] }),
    masters: [
      {
        address: '127.0.0.1:8641',
        id: 'm1',
        client: 'connected',
        head: 3,
        behind: 4,
        inFlight: 0,
        recordVersion: 1,
        clientSeconds: 60,
        profile: {
          version: 'reth/v2',
          source: 'witness',
          sideChains: 'dropped',
          oldest: { state: 0, stateproofs: 3, blocks: 1 },
        },
        conditions: [],
      },
    ],
    leader: 'm1',
    head: { number: 7, hash: '0xab', position: 9, ageSeconds: 21 },
    heads: [{ number: 7, hash: '0xab', ageMs: 21_000 }],
    replicas: [
      replica({ feedSilentSeconds: 20, conditions: ['feed/silent'] }),
      replica({ id: 'r2', conditions: ['store/disk-low'], lag: 17 }),
      replica({ id: '127.0.0.1:24153', phase: 'unreachable', head: null, lag: null, routable: false }),
      replica({ id: 'r4', conditions: [toConditionCode('of/another-release')] }),
    ],
  }
  const text = renderGateway(status)
  assert.match(
    text,
    /^r2: the disk is full\. Block writes are paused\. No request failed .*\nFree disk space/,
  )
  assert.match(text, /^m1 +witness +from 0 +from 3 +from 1 +none +dropped +reth\/v2$/m)
  assert.match(text, /^head +7 0xab, age 21 s$/m)
  assert.match(text, /^r1 +ready +7 +0 +– +20 s ago /m)
  assert.match(text, /^r2 +not ready +7 +17 +– +0 s ago /m)
  assert.match(text, /^127\.0\.0\.1:24153 +down +– /m)
  assert.match(text, /^ {2}r1: the feed .*\(feed\/silent\): check /m)
  assert.match(text, /^ {2}r2: the disk is full.*\(store\/disk-low\): free disk space/m)
  assert.match(text, /^m1 +connected +3 +4 +witness +127\.0\.0\.1:8641$/m)
  assert.match(text, /^ {2}r4: of\/another-release$/m)
})

test('fetchMasterPositions returns the position after the checkpoint, or 0 without a checkpoint', async () => {
  for (const [metric, needsFrom] of [
    [318, 319],
    [0, 0],
  ] as const) {
    const status = { master: 'm1', ready: true, open: [], masters: [], clientCare: [] }
    const server = createServer(({ url }, response) =>
      response.end(
        url === '/metrics' ? `drover_master_checkpoint_position ${metric}\n` : JSON.stringify(status),
      ),
    ).listen(0, '127.0.0.1')
    const [position] = await fetchPositionsFrom(server)
    assert.deepEqual(position?.kind === 'ok' && [position.id, position.needsFrom], ['m1', needsFrom])
  }
})

test('fetchMasterPositions reports a master that is still catching up with the feed as unavailable', async () => {
  const server = createServer((_, response) =>
    response.end(JSON.stringify({ master: 'm1', ready: false, open: [], masters: [], clientCare: [] })),
  ).listen(0, '127.0.0.1')
  const [position] = await fetchPositionsFrom(server)
  assert.equal(position?.kind === 'unavailable' && position.reason, 'still catching up with the feed')
})

async function fetchPositionsFrom(server: Server): Promise<readonly MasterPosition[]> {
  try {
    await once(server, 'listening')
    return await fetchMasterPositions(
      [`http://127.0.0.1:${(server.address() as AddressInfo).port}`],
      undefined,
    )
  } finally {
    server.closeAllConnections()
    server.close()
  }
}

test('renderStatus shows the sync progress of an attached cluster and what the node still serves', () => {
  const syncing = (id: string, permille: number, secondsLeft: number): ReplicaSummary =>
    replica({
      id,
      hasPartialState: true,
      chainFrom: 7,
      syncProgress: [{ what: 'state', permille, secondsLeft }],
    })
  const render = (...replicas: ReplicaSummary[]): string =>
    renderGateway(gatewayStatus({ replicas, masters: [] }))
  const text = render(syncing('r1', 1_000, 0), syncing('r2', 999, 300))
  assert.match(text, /^r1 +state .* 100 %\nr2 +state .* 99 % +about 5 min left$/m)
  assert.match(text, /served by the node: blocks and logs/)
  assert.match(
    render(syncing('r2', 999, 300)),
    /served by the node: state that is not stored on r2; blocks and logs below 7; state and traces/,
  )
  assert.match(render(syncing('r1', 1_000, 0)), /served by the node: blocks and logs/)
  assert.doesNotMatch(render(replica({})), /served by the node/)
  const backfilled = { ...syncing('r2', 1_000, 0), chainFrom: 0 }
  assert.doesNotMatch(render(syncing('r1', 1_000, 0), backfilled), /blocks and logs/)
  assert.match(render(syncing('r1', 1_000, 0), { ...backfilled, holds: 'state' }), /blocks and logs below 7/)
})

test('renderStatus shows the feed retention in the largest unit that it reaches twice', () => {
  const cases = [
    [119, '119 s'],
    [120, '2 min'],
    [7_199, '119 min'],
    [7_200, '2 h'],
    [36 * 3_600, '36 h'],
    [7 * 86_400, '7 d'],
  ] as const
  for (const [feedCoverSeconds, expected] of cases) {
    const text = renderGateway({
      ...gatewayStatus({ replicas: [], masters: [] }),
      replicas: [replica({ feedFirst: 5, feedCoverSeconds })],
    })
    assert.match(text, new RegExp(`^r1 .* ${expected} +127\\.0\\.0\\.1:24151$`, 'm'))
  }
})

test('renderStatus shows the gateways, the feed, the control store and the round trips', async () => {
  const text = renderStatus(
    await statusFrom({ roundTripMs: 40, isCut: (from, to) => from === 'g3' && to === 'g1' }, 'g2'),
  )
  for (const line of [
    /^Gateway g3 serves finalized blocks only\. g3 cannot reach /,
    /^Unreachable\n {2}g3 cannot reach control member 10.0.0.1:8610 and g1$/m,
    /^feed +10.0.0.1:8650$/m,
    /^control +built-in, 3 of 3 reachable, leader 10.0.0.1:8610$/m,
    /^round trip 10.0.0.1 to 10.0.0.2 40 ms, /m,
    /^g1 \(coordinator\) +serving +yes +7 +0 +10.0.0.1$/m,
    /^g3 +finalized blocks only +no .*\n {2}g3: it cannot serve$/m,
  ])
    assert.match(text, line)
})

test('renderStatus is bounded for a hundred members, and lists those that are not well', async () => {
  const isCut = (from: string, to: string): boolean => from[0] === 'g' && to === `r${from.slice(1)}`
  const text = renderStatus(
    await statusFrom({ hosts: 50, isExternal: true, isCut, stopped: ['g48', 'r49'] }, 'g1'),
  )
  assert.ok(text.split('\n').length < 55, text)
  assert.match(text, /^g48 +unknown .*^and 40 more, all of them well.*^r49 +down /ms)
})

test('renderStatus names the release, and the members of each if there are several', () => {
  const render = (...releases: (string | undefined)[]): string => {
    const reports = releases.map((release, i) => {
      const own = { name: `r${i + 1}`, role: 'replica', address: `10.0.0.${i + 1}:8556` } as const
      return { ...own, release, conditions: [], peers: [], members: [] }
    })
    return renderStatus(statusFromReports({ reports, unheard: [] }, 0))
  }
  assert.match(render('0.2.0+a', '0.2.0+a'), /^release +0\.2\.0\+a$/m)
  assert.match(
    render('0.2.0+a', '0.2.0+b', '0.2.0+a', undefined),
    /^release +0\.2\.0\+a on r1 and r3\nrelease +0\.2\.0\+b on r2\nrelease +unknown on r4$/m,
  )
})

test('renderStatus names an on-demand replica, which needs the node only without a complete one', () => {
  const onDemand = replica({ id: 'r2', isOnDemand: true, hasPartialState: true, chainFrom: 5 })
  const render = (first: Partial<ReplicaSummary>, conditions: ConditionCode[] = []) =>
    renderGateway({
      ...gatewayStatus({ replicas: [], masters: [] }),
      replicas: [replica(first), onDemand],
      conditions,
    })
  assert.match(render({}), /^Healthy.*^r2 \(on demand\) +ready/ms)
  assert.doesNotMatch(render({}), /Still served by the node/)
  const lost = render({ hasPartialState: true }, ['gateway/no-full-state'])
  assert.match(lost, /^\S+: no replica has the full state any longer.*state that is not stored on r1, r2/s)
})

test('renderStatus says what a master that is still starting waits for', async () => {
  const { status, report } = await statusFrom(
    { starting: ['m2'], conditions: { m2: ['snapshot/unreadable'] } },
    'g1',
  )
  assert.match(renderStatus({ status, report }), /^m2 .*\n {2}m2: the snapshot storage is unreachable/m)
})
