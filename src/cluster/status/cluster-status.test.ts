import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { GatewayReport } from './gateway-report.ts'
import { COLLECT_TIMEOUT_MS } from './reports/collect.ts'
import { addressOf, AT_MS, type CutCluster, observe, statusFrom } from './testing/cut-cluster.ts'
import { gatewayReport, statusOfGateway } from './testing/reports.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'

const replica = (id: string, more: Partial<GatewayReport['replicas'][number]> = {}) => ({
  address: `unix:/${id}`,
  id,
  phase: 'ready' as const,
  phaseSeconds: 60,
  lag: 0,
  routable: true,
  conditions: [],
  ...more,
})
const master = (id: string, more: Partial<GatewayReport['masters'][number]> = {}) => ({
  address: `unix:/${id}`,
  id,
  client: 'connected' as const,
  clientSeconds: 60,
  behind: 0,
  ...more,
})
const report = (more: Partial<GatewayReport> = {}): GatewayReport =>
  gatewayReport({ replicas: [replica('r1'), replica('r2')], masters: [master('m1')], ...more })
const title = (status: GatewayReport): string => statusOfGateway(status, AT_MS).status.verdict.title

test('the report of one gateway is enough for a verdict', () => {
  assert.equal(title(report()), 'Healthy')
  const unreachable = replica('r2', { phase: 'unreachable', routable: false, phaseSeconds: 30 })
  assert.equal(title(report({ replicas: [replica('r1'), unreachable] })), 'Replica r2 is down')
  assert.equal(title(report({ masters: [master('m1', { client: 'unlinked' })] })), 'Master is down')
  assert.equal(title(report({ masters: [master('m1', { client: 'unreachable' })] })), 'Node is down')
  const rejecting = master('m1', { conditions: ['master/block-rejected'] })
  assert.equal(title(report({ masters: [rejecting] })), 'Master stalled')
  assert.match(title(report({ masters: [rejecting, master('m2')] })), /^m1: a block .* was rejected$/)
  assert.equal(title(report({ conditions: ['gateway/head-behind'] })), 'Served head is behind the node')
  assert.equal(
    title(report({ replicas: [replica('r1', { conditions: ['head/stale'] })] })),
    'Served head is old',
  )
  const stalled = replica('r1', { conditions: ['chain/stalled'] })
  assert.equal(title(report({ replicas: [stalled] })), 'Chain stalled')
})

test('the verdict is only a warning while one node is connected', () => {
  const masters = [
    master('m1', { client: 'silent', conditions: ['master/client-unreachable'] }),
    master('m2'),
  ]
  assert.equal(title(report({ masters })), 'm1 cannot reach its node')
})

test('a node that pauses for a moment is not down', () => {
  const paused = master('m1', { client: 'silent', clientSeconds: 1 })
  assert.equal(title(report({ masters: [paused] })), 'Healthy')
  assert.equal(title(report({ masters: [paused, master('m2')] })), 'Healthy')

  const hung = { ...paused, conditions: ['master/client-unreachable' as const] }
  assert.equal(title(report({ masters: [hung] })), 'Node is down')
  assert.equal(statusOfGateway(report({ masters: [hung] }), AT_MS).status.verdict.level, 'critical')
})

test('an outage of the last master is critical once the gateway has stopped holding transactions', () => {
  const level = (more: Parameters<typeof master>[1]): string =>
    statusOfGateway(report({ masters: [master('m1', more)] }), AT_MS).status.verdict.level
  for (const client of ['unlinked', 'silent', 'unreachable'] as const) {
    if (client !== 'silent') assert.equal(level({ client, clientSeconds: 1 }), 'warning', client)
    assert.equal(level({ client, clientSeconds: 5 }), 'critical', client)
    assert.equal(level({ client, clientSeconds: 1, conditions: ['master/client-unreachable'] }), 'critical')
  }
})

test('replica lag is relative to block time: 20 blocks count at 1 block/s, but not at 20 blocks/s', () => {
  const replicas = [replica('r1'), replica('r2', { lag: 20 })]
  const heads = (blockMs: number) => [
    { number: 7, hash: '0x7', ageMs: 10 },
    { number: 5, hash: '0x5', ageMs: 10 + 2 * blockMs },
  ]
  assert.equal(title(report({ replicas, heads: heads(1_000) })), 'Replica r2 is catching up')
  assert.equal(title(report({ replicas, heads: heads(50) })), 'Healthy')
})

test('a member state starts at the time that the gateway reports', () => {
  const [, , , r2] = statusOfGateway(
    report({ replicas: [replica('r1'), replica('r2', { phaseSeconds: 3 })] }),
    AT_MS,
  ).status.members
  assert.deepEqual([r2?.id, r2?.since], ['r2', AT_MS - 3_000])
})

test('a gateway that lacks masters or a part of the chain is not healthy', () => {
  assert.match(title(report({ masters: [], conditions: ['gateway/no-masters'] })), /has no masters/)
  assert.match(title(report({ conditions: ['gateway/part-missing'] })), /no replica stores/)
})

const between =
  (left: string, right: string) =>
  (from: string, to: string): boolean => {
    const a = new RegExp(left)
    const b = new RegExp(right)
    return (a.test(from) && b.test(to)) || (b.test(from) && a.test(to))
  }
const hostCut = (host: number) => between(`${host}$`, `[^${host}]$`)
const LOST_HOST_3 = 'Host 10.0.0.3 is unreachable, with g3, r3 and control member 10.0.0.3:8610'

/** Each fault, the side from which it is seen, and then the verdict and what is unreachable. */
const FAULTS: readonly (readonly [string, CutCluster, side: string, title: string, ...summary: string[]])[] =
  [
    ['nothing', {}, 'g2', 'ok: Healthy'],
    ['nothing, with Kafka and etcd', { isExternal: true }, 'r3', 'ok: Healthy'],
    ['160 ms between hosts', { roundTripMs: 160 }, 'r3', 'ok: Healthy'],
    [
      'a gateway from one replica',
      { isCut: between('g1', 'r2') },
      'g1',
      'warning: g1 cannot reach r2',
      'g1 cannot reach r2',
    ],
    [
      'a gateway from all replicas',
      { isCut: between('g2', 'r') },
      'g3',
      'warning: g2 cannot reach r1, r2 and r3',
      'g2 cannot reach r1, r2 and r3',
    ],
    [
      'the coordinator from all replicas and masters',
      { isCut: between('g1', '[rm]') },
      'g2',
      'warning: Gateway g1 refuses reads',
      'g1 cannot reach m1, m2, r1 and 2 more',
    ],
    [
      'all gateways from all replicas',
      { isCut: between('g', 'r') },
      'g2',
      'warning: g1, g2 and g3 cannot reach r1, r2 and r3',
      'g1, g2 and g3 cannot reach r1, r2 and r3',
    ],
    [
      'a replica from the feed',
      { isCut: between('r2', 'f') },
      'g1',
      'warning: r2 cannot reach the feed host 10.0.0.1:8650',
      'r2 cannot reach the feed host 10.0.0.1:8650',
    ],
    [
      'the leading master from the brokers',
      { isExternal: true, isCut: between('m1', 'k') },
      'g3',
      'warning: m1 cannot reach broker 10.0.0.1:9092, broker 10.0.0.2:9092 and broker 10.0.0.3:9092',
      'm1 cannot reach broker 10.0.0.1:9092, broker 10.0.0.2:9092 and broker 10.0.0.3:9092',
    ],
    [
      'a master from its node',
      { isCut: between('m1', 'n1'), conditions: { m1: ['master/client-behind'] } },
      'g1',
      'warning: m1 cannot reach its node',
      'm1 cannot reach its node',
    ],
    [
      'all gateways from a master',
      { isCut: between('g', 'm1') },
      'g1',
      'warning: g1, g2 and g3 cannot reach m1',
      'g1, g2 and g3 cannot reach m1',
    ],
    [
      'a gateway from all masters',
      { isCut: between('g3', 'm') },
      'g1',
      'critical: Gateway g3 cannot reach a master',
      'g3 cannot reach m1 and m2',
    ],
    ['a host', { isCut: hostCut(3) }, 'g1', 'warning: Host 10.0.0.3 is unreachable', LOST_HOST_3],
    [
      'a host that is switched off',
      { stopped: ['g3', 'r3'] },
      'r2',
      'warning: Host 10.0.0.3 is unreachable',
      LOST_HOST_3,
    ],
    [
      'a host with a broker and an etcd member',
      { isExternal: true, isCut: hostCut(3) },
      'g1',
      'warning: Host 10.0.0.3 is unreachable',
      'Host 10.0.0.3 is unreachable, with g3, r3, etcd member 10.0.0.3:2379 and broker 10.0.0.3:9092',
    ],
    [
      'a host, seen from that host',
      { isExternal: true, isCut: hostCut(3) },
      'g3',
      'unknown: Host 10.0.0.3 reaches no other host',
      'Host 10.0.0.1 is unreachable, with g1, r1, m1, etcd member 10.0.0.1:2379 and broker 10.0.0.1:9092',
      'Host 10.0.0.2 is unreachable, with g2, r2, m2, etcd member 10.0.0.2:2379 and broker 10.0.0.2:9092',
    ],
    [
      "a bridge: the coordinator's host from one other host",
      { isCut: between('1$', '3$') },
      'g1',
      'warning: Gateway g3 serves finalized blocks only',
      'g1 cannot reach control member 10.0.0.3:8610 and r3',
      'g3 cannot reach control member 10.0.0.1:8610, g1, m1 and r1',
      'r3 cannot reach the feed host 10.0.0.1:8650',
    ],
    [
      'the coordinator from both other gateways',
      { isExternal: true, isCut: between('g1', 'g[23]') },
      'g1',
      'warning: Gateways g2 and g3 serve finalized blocks only',
      'g2 and g3 cannot reach g1',
    ],
    [
      'etcd',
      { isExternal: true, stopped: ['e1', 'e2', 'e3'] },
      'g1',
      'warning: Control store has no quorum',
      'etcd member 10.0.0.1:2379, etcd member 10.0.0.2:2379 and etcd member 10.0.0.3:2379 are unreachable from g1, g2 and g3',
    ],
    [
      'the majority of the built-in store',
      { stopped: ['g2', 'g3'] },
      'g1',
      'warning: Control store has no quorum',
      'Control member 10.0.0.2:8610 and control member 10.0.0.3:8610 are unreachable from g1',
      'g2 is unreachable from m2, r1 and r2',
      'g3 is unreachable from r1, r2 and r3',
    ],
    [
      "the feed's process",
      { stopped: ['f1'] },
      'g2',
      'warning: Feed stalled',
      'The feed host 10.0.0.1:8650 is unreachable from m1, m2, r1 and 2 more',
    ],
    [
      "the feed's host, which is also the coordinator's",
      { isCut: hostCut(1) },
      'g2',
      'unknown: Gateways g2 and g3 serve finalized blocks only',
      'Host 10.0.0.1 is unreachable, with g1, r1, m1, the feed host 10.0.0.1:8650 and control member 10.0.0.1:8610',
    ],
    [
      'one broker',
      { isExternal: true, stopped: ['k2'] },
      'g2',
      'warning: Broker 10.0.0.2:9092 is unreachable from m1, m2, r1 and 2 more',
      'Broker 10.0.0.2:9092 is unreachable from m1, m2, r1 and 2 more',
    ],
    [
      'all brokers',
      { isExternal: true, stopped: ['k1', 'k2', 'k3'] },
      'g2',
      'warning: Feed stalled',
      'Broker 10.0.0.1:9092, broker 10.0.0.2:9092 and broker 10.0.0.3:9092 are unreachable from m1, m2, r1 and 2 more',
    ],
    [
      'a replica at a new address that two gateways still do not reach',
      { isCut: (from, to) => /g[23]/.test(from) && to === 'r1' },
      'g2',
      'warning: g2 and g3 cannot reach r1',
      'g2 and g3 cannot reach r1',
    ],
    [
      'a gateway from all replicas, once its head lags',
      {
        isCut: between('g2', 'r'),
        gateways: {
          g2: { syncing: { currentBlock: 7, highestBlock: 20 }, conditions: ['gateway/head-behind'] },
        },
      },
      'g1',
      'critical: Gateway g2 serves an old head',
      'g2 cannot reach r1, r2 and r3',
    ],
    [
      'nothing, while a replica restarts',
      { starting: ['r2'], conditions: { r2: ['replica/catching-up'] } },
      'g1',
      'warning: Replica r2 is catching up',
    ],
    ['nothing, while a master restarts', { starting: ['m2'] }, 'g1', 'warning: Master m2 is starting'],
    [
      'a replica',
      { stopped: ['r2'] },
      'g2',
      'warning: Replica r2 is down',
      'r2 is unreachable from g1, g2 and g3',
    ],
    [
      'a gateway that nobody dials',
      { isExternal: true, stopped: ['g3'], refuses: true },
      'g1',
      'warning: Gateway g3 is down',
      'g3 is unreachable from g1, g2 and r3',
    ],
    [
      'packet loss that fails requests at one gateway',
      { gateways: { g3: { recent: { requests: 50, failed: 3 } } } },
      'g1',
      'warning: Gateway g3 is failing requests',
    ],
    [
      'a gateway with an old head',
      { gateways: { g3: { service: 'stale head' } } },
      'g1',
      'warning: Gateway g3 serves an old head',
    ],
  ]

for (const [fault, cluster, side, title, ...summary] of FAULTS)
  test(`the status names what is unreachable: ${fault}`, async () => {
    for (const entry of ['member', 'file'] as const) {
      const { status, tookMs } = await statusFrom(cluster, side, entry)
      assert.equal(`${status.verdict.level}: ${status.verdict.title}`, title)
      if (entry === 'member') assert.deepEqual(status.summary, summary)
      else assert.equal(status.summary.length, summary.length)
      assert.ok(tookMs <= COLLECT_TIMEOUT_MS)
    }
  })

test('the first line says what callers get at every gateway, and why', async () => {
  const effectOf = async (cluster: CutCluster) => (await statusFrom(cluster, 'g2')).status.verdict.effect
  assert.equal(await effectOf({}), 'All 3 gateways are serving. All 3 replicas are serving the latest block.')
  assert.equal(
    await effectOf({ isExternal: true, isCut: between('g1', 'g3') }),
    'g3 cannot reach g1. g1 and g2 are serving.',
  )
  assert.equal(
    await effectOf({ isCut: hostCut(3) }),
    'g3 does not respond. g1 and g2 are serving. No request failed in the last minute.',
  )
})

test('a member of the cluster file that nobody has seen is missing', async () => {
  const { status } = await statusFrom({ missing: ['r3'] }, 'g1', 'file')
  assert.equal(status.verdict.title, 'r3 is missing')
  assert.equal(status.members.find(({ id }) => id === 'r3')?.state, 'missing')
})

test('under random cuts, the status lists only real ones and all that were reported, and hides no refusal', async () => {
  const { names } = observe({})
  const name = fc.constantFrom(...names, 'k1', 'k2', 'e1', 'e2', 'n1', 'n2')
  const pattern = fc.oneof(name, fc.constantFrom('g', 'r', 'm', 'k', 'e', '1$', '2$', '3$'))
  const cuts = fc.array(fc.tuple(pattern, pattern, fc.boolean()), { maxLength: 5 })
  const stopped = fc.subarray(names.slice(1), { maxLength: 2 })
  const check = fc.property(
    cuts,
    stopped,
    fc.boolean(),
    fc.constantFrom(...names.slice(0, -1)),
    async (drawn, stop, isExternal, side) => {
      const isCut = (from: string, to: string): boolean =>
        drawn.some(([a, b, isBoth]) =>
          isBoth ? between(a, b)(from, to) : new RegExp(a).test(from) && new RegExp(b).test(to),
        )
      const cluster = { isExternal, isCut, stopped: stop.filter((one) => one !== side) }
      const { gateways, reaches, serviceOf, dialsOf } = observe(cluster)
      const { status, reports, tookMs } = await statusFrom(cluster, side)
      const heard = reports.reports.map((report) => report.name)
      const listed = status.unreachable.map(({ from, to }) => `${from} ${to}`)
      assert.ok(tookMs <= COLLECT_TIMEOUT_MS)

      for (const { id, service } of status.gateways)
        assert.equal(service, heard.includes(id) ? serviceOf(id) : 'unknown')
      assert.equal(status.gateways.length, gateways.length)
      if (gateways.some((one) => !heard.includes(one) || serviceOf(one) !== 'serving') || listed.length > 0)
        assert.notEqual(status.verdict.level, 'ok')
      const ready = gateways.filter(
        (one) => !cluster.stopped.includes(one) && !/refusing|finalized/.test(serviceOf(one)),
      )
      const canSend = (one: string) => [1, 2].some((i) => reaches(one, `m${i}`) && reaches(`m${i}`, `n${i}`))
      if (ready.length === 0) assert.match(status.verdict.level, /critical|unknown/)
      else if (ready.every(canSend)) assert.notEqual(status.verdict.level, 'critical')

      for (const from of heard)
        for (const [to, role] of dialsOf(from)) {
          const isListed = listed.includes(
            `${from} ${role === 'feed' || role === 'control' ? addressOf(to) : to}`,
          )
          assert.equal(isListed, !reaches(from, to), `${from} to ${to}`)
          if (reaches(from, to)) assert.notEqual(status.members.find(({ id }) => id === to)?.state, 'down')
        }
    },
  )
  await fc.assert(check, { numRuns: 150 })
})

test('a member is stalled under each condition that stops its blocks', async () => {
  const codes: Record<string, ConditionCode[]> = {
    m2: [
      'master/block-rejected',
      'master/reorg-too-deep',
      'master/client-unsupported',
      'fork/stopped',
      'store/disk-low',
    ],
    r2: ['replica/bad-frame', 'replica/wrong-state', 'store/disk-low'],
  }
  for (const [name, all] of Object.entries(codes))
    for (const code of all) {
      const { status } = await statusFrom({ conditions: { [name]: [code] } }, 'g1')
      assert.equal(status.members.find(({ id }) => id === name)?.state, 'stalled', code)
      assert.ok(status.verdict.title.startsWith(`${name}: `), code)
    }
})

test('a missing master does not hide that the other one has stalled', async () => {
  const cluster = { missing: ['m2'], conditions: { m1: ['master/block-rejected'] as const } }
  assert.equal((await statusFrom(cluster, 'g1', 'file')).status.verdict.title, 'Masters stalled')
})

test('a master that is starting counts as publishing no blocks', async () => {
  const titleOf = async (cluster: CutCluster) =>
    (await statusFrom(cluster, 'g1', 'file')).status.verdict.title
  const silent = { r1: ['feed/silent'], r2: ['feed/silent'], r3: ['feed/silent'] }
  for (const conditions of [{}, silent])
    for (const other of [{ starting: ['m1', 'm2'] }, { stopped: ['m2'] }, { missing: ['m2'] }])
      assert.equal(
        await titleOf({ starting: ['m1'], ...other, conditions }),
        'No master has finished starting',
      )
  assert.equal(
    await titleOf({ starting: ['m1'], conditions: { m2: ['master/block-rejected'] } }),
    'Masters stalled',
  )
  // A reason why it cannot start comes first.
  assert.equal(await titleOf({ starting: ['m1', 'm2'], stopped: ['f1'] }), 'Feed stalled')
  assert.equal(
    await titleOf({ starting: ['m1'], stopped: ['m2'], conditions: { m1: ['store/disk-low'] } }),
    'm1: the disk is full',
  )
})
