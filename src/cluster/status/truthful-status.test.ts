/** The verdict follows from what callers get and from each member's readiness, and admits what it cannot know. */
import assert from 'node:assert/strict'
import test from 'node:test'
import {
  type ConditionCode,
  CONDITIONS,
  notReadyReason,
  toConditionCode,
} from '#base/telemetry/condition-table.ts'
import type { GatewayReport, ReplicaReport } from './gateway-report.ts'
import { readsOf } from './model/reads.ts'
import { statusFromReports } from './model/view-model.ts'
import type { MemberReport } from './reports/member-report.ts'
import { addressOf, AT_MS, type CutCluster, observe, statusFrom } from './testing/cut-cluster.ts'

const GATEWAYS = ['g1', 'g2', 'g3']
const atAll = (status: Partial<GatewayReport>) => ({ gateways: { g1: status, g2: status, g3: status } })
const NO_HEAD = atAll({ head: null, service: 'refusing', notReadyReason: 'there is no head' })
const FOLLOWING = atAll({ service: 'through the node', conditions: ['gateway/following-node'] })
const BEHIND: ConditionCode[] = ['master/client-behind']
const FORKED: ConditionCode[] = ['master/reorg-too-deep']
const STALE: ConditionCode[] = ['chain/stalled', 'head/stale']

function haltedChain(chainId: number): CutCluster {
  const heads = [7, 6].map((number, i) => ({ number, hash: `0x${number}`, ageMs: 70_000 + i * 12_000 }))
  const head = { number: 7, hash: '0x7', ageSeconds: 70 }
  return { stopped: ['f1'], ...atAll({ ...FOLLOWING.gateways.g1, chainId, head, heads }) }
}

function statusWith(
  changes: Record<string, Partial<MemberReport>>,
  cluster: CutCluster = {},
  entry = 'member',
) {
  const { names, reportOf, expected } = observe(cluster)
  const reports = names.map((name) => ({ ...reportOf(name), ...changes[name] }))
  return statusFromReports({ reports, unheard: [] }, AT_MS, entry === 'file' ? expected : []).status
}

const CASES: Readonly<Record<string, readonly [CutCluster, RegExp]>> = {
  'gateways that have lost their head': [NO_HEAD, /^critical: All gateways refuse reads/],
  'gateways whose reports time out': [
    { isCut: (_, to) => to[0] === 'g' },
    /^unknown: No gateway has reported/,
  ],
  'gateways that are not running': [{ stopped: GATEWAYS, refuses: true }, /^critical: All gateways are down/],
  'no feed, while gateways follow the node': [
    { stopped: ['f1'], ...FOLLOWING },
    /^warning: Feed stalled(?!.*behind)/,
  ],
  'no replica, while gateways follow the node': [
    { stopped: ['r1', 'r2', 'r3'], ...FOLLOWING },
    /^warning: No replica/,
  ],
  'no feed, while gateways hold the head': [
    { stopped: ['f1'], ...atAll({ conditions: ['gateway/head-held'] }) },
    /^critical: Feed stalled.*receipts do not arrive/,
  ],
  'nonces that fail among many reads': [
    atAll({ recent: { requests: 9_000, failed: 1 }, failingMethods: ['eth_getTransactionCount'] }),
    /^critical: All gateways are failing requests.*eth_getTransactionCount fail/,
  ],
  'traces that fail among many reads': [
    atAll({ recent: { requests: 9_000, failed: 1 }, failingMethods: ['debug_traceCall'] }),
    /^warning: All gateways are failing requests.*debug_traceCall fail/,
  ],
  'a chain that halts while gateways follow the node': [haltedChain(1), /^critical: Chain stalled/],
  'a dev chain that is idle while gateways follow the node': [haltedChain(1_337), /^warning: Feed stalled/],
  'a head that lacks a quorum': [atAll({ conditions: ['gateway/head-stalled'] }), /^critical/],
  'requests that mostly fail': [atAll({ recent: { requests: 90, failed: 80 } }), /^critical/],
  'a gateway that stops while etcd is down': [
    {
      isExternal: true,
      refuses: true,
      stopped: ['e1', 'e2', 'e3', 'g3'],
      ...atAll({ service: 'finalized blocks only', notReadyReason: 'no lease' }),
    },
    /^critical: .*control store has no quorum.*etcd.*No gateway reports that it is ready/,
  ],
  'a host that has just restarted': [
    { stopped: ['g3', 'r3'], refuses: true },
    /^warning: Drover is starting or stopped on 10.0.0.3/,
  ],
  'one node that has rewound': [{ conditions: { m1: BEHIND } }, /^warning: m1: the node is behind/],
  'all nodes having rewound, once replicas take the chain for stalled': [
    { conditions: { m1: BEHIND, m2: BEHIND, r1: STALE, r2: STALE, r3: STALE } },
    /^critical: m1 and m2: the node is behind.*Transactions reach only a node that is behind/,
  ],
  'all nodes having left the finalized block': [
    { conditions: { m1: FORKED, m2: FORKED, r1: STALE, r2: STALE, r3: STALE } },
    /^critical: m1 and m2: .*forks below.*start a new feed/,
  ],
  'all nodes having rewound': [
    { conditions: { m1: BEHIND, m2: BEHIND } },
    /^critical: m1 and m2: (?!.*rejected).*Transactions reach only a node that is behind/,
  ],
  'one node that has rewound, while the other master is down': [
    { conditions: { m1: BEHIND }, stopped: ['m2'], refuses: true },
    /^critical: (?!.*rejected).*Transactions reach only a node that is behind/,
  ],
}

for (const [name, [cluster, expected]] of Object.entries(CASES))
  test(`the verdict on ${name}`, async () => {
    const { level, title, effect, advice } = (await statusFrom(cluster, 'm1', 'file')).status.verdict
    assert.match(`${level}: ${title}. ${effect} ${advice}`, expected)
  })

test('a cluster without a head is only a warning if it has never served', () => {
  const { level, title } = statusWith({ m1: { isFeedNew: true } }, NO_HEAD).verdict
  assert.deepEqual([level, title], ['warning', 'Waiting for the first block'])
})

test('a failure of DNS is not reported as one of the service behind a name', () => {
  const error = 'cannot connect: DNS lookup failed (EAI_AGAIN)'
  const cases = { k: 'broker', e: 'etcd member', n: 'its node', r: 'r1', m: 'm1' }
  for (const [letter, target] of Object.entries(cases)) {
    const cluster: CutCluster = { isExternal: true, isCut: (_, to) => to[0] === letter }
    const { names, reportOf } = observe(cluster)
    const failed = names.map((name) => {
      const peers = reportOf(name).peers.map((peer) => (peer.isConnected ? peer : { ...peer, error }))
      return [name, { peers, clientError: error }]
    })
    assert.doesNotMatch(statusWith({}, cluster).verdict.title, /DNS/)
    const { title, advice } = statusWith(Object.fromEntries(failed), cluster).verdict
    assert.match(
      `${title}. ${advice}`,
      new RegExp(`^DNS fails: .* cannot resolve ${target}.*Check the DNS server`),
    )
  }
})

test('a feed that is connected and rejects a member is not reported as a cut path', () => {
  const { verdict, summary } = statusWith({}, { isExternal: true, conditions: { r1: ['feed/unreachable'] } })
  assert.deepEqual(summary, [])
  assert.match(`${verdict.title}. ${verdict.advice}`, /^r1: .*rejects.*See the log/)
})

test('no member that is unready or unheard is part of a healthy verdict', () => {
  const reasons = [
    'draining',
    ...Object.keys(CONDITIONS).flatMap((code) => notReadyReason([toConditionCode(code)]) ?? []),
  ]
  const { names, reportOf } = observe({})
  assert.equal(statusWith({}).verdict.level, 'ok')
  for (const name of names.filter((one) => one !== 'f1')) {
    for (const reason of reasons) {
      const change = { [name]: { notReadyReason: reason } }
      const { verdict } = GATEWAYS.includes(name) ? statusWith({}, { gateways: change }) : statusWith(change)
      assert.equal(verdict.title, `${name} has not reported ready`)
    }
    const reports = names.filter((one) => one !== name).map(reportOf)
    const unheard = [{ address: addressOf(name), failures: [] }]
    assert.equal(statusFromReports({ reports, unheard }, AT_MS).status.verdict.level, 'warning')
  }
})

test('the observer’s own host is never unreachable', async () => {
  const cluster = { stopped: ['g3', 'r3'] }
  const expected = observe(cluster).expected.map((one) => ({ ...one, isLocal: one.name.endsWith('3') }))
  const { status } = statusFromReports((await statusFrom(cluster, 'g1')).reports, AT_MS, expected)
  assert.deepEqual(
    [status.lostHosts, status.verdict.title],
    [[], 'Drover is starting or stopped on 10.0.0.3'],
  )
})

test('a member that has left or was removed from the file is not listed, although another remembers it', () => {
  for (const role of ['gateway', 'replica', 'master'] as const) {
    const knows = (hasLeft: boolean) => ({ members: [{ name: 'old', role, address: '10.0.0.4:1', hasLeft }] })
    assert.match(statusWith({ r1: knows(false) }).verdict.title, /old is down/)
    assert.equal(statusWith({ r1: knows(false), r2: knows(true) }).verdict.title, 'Healthy')
    assert.equal(statusWith({ r1: knows(false) }, {}, 'file').verdict.title, 'Healthy')
  }
})

test('gateways that report on both sides of a head switch show one head, unless one really lags', () => {
  const headsAfter = (ageMs: number) => {
    const heads = [8, 7].map((number) => ({ number, hash: `0x${number}`, ageMs }))
    const g2 = { head: { number: 8, hash: '0x8', ageSeconds: 0 }, heads }
    return statusWith({}, { gateways: { g2 } }).gateways.map(({ head }) => head)
  }
  assert.deepEqual(
    [headsAfter(20), headsAfter(9_000)],
    [
      [8, 8, 8],
      [7, 8, 7],
    ],
  )
})

test('the verdict names the master that published a bad frame', () => {
  const badFrame = { number: 1_008, producer: 'm2' }
  const { verdict } = statusWith({ r1: { badFrame } }, { conditions: { r1: ['replica/bad-frame'] } })
  assert.match(verdict.effect, /Master m2 published the bad frame of block 1,008\./)
})

test('a master that waits for the snapshot storage is the headline, whatever the replicas warn of', () => {
  const conditions = { m2: ['snapshot/unreadable'], r1: ['feed/low-retention'] } as const
  assert.match(statusWith({}, { starting: ['m2'], conditions }).verdict.title, /^m2: the snapshot storage/)
})

test('the reason for forwarding names on-demand mode, unless a replica is meant to have the state', () => {
  const forwarded = [{ method: 'eth_call', reason: 'missing_state', text: 'lacking', count: 1 }]
  const reasonWith = (...modes: boolean[]) =>
    readsOf({
      readsInLastMinute: { bySource: { node: 1 }, forwarded },
      replicas: modes.map((isOnDemand) => ({ isOnDemand }) as ReplicaReport),
    })?.forwarded[0]?.reason
  assert.match(reasonWith(true, true) ?? '', /--state on-demand: add one with --state sync/)
  assert.equal(reasonWith(true, false), 'lacking')
})

test('those that cannot reach a member are named in plain words', () => {
  const { names, reportOf } = observe({})
  const gone = { name: 'r9', role: 'replica', address: '10.0.0.1:9', hasLeft: false } as const
  const reports = names.map((name) => ({ ...reportOf(name), members: [gone] }))
  const summaryWith = (...from: (string | null)[]) => {
    const unheard = [
      { address: gone.address, failures: from.map((one) => ({ from: one, error: 'refused' })) },
    ]
    return statusFromReports({ reports, unheard }, AT_MS).status.summary
  }
  assert.deepEqual(summaryWith(addressOf('f1'), null, addressOf('m2')), [
    'r9 is unreachable from the feed host and m2',
  ])
  assert.deepEqual(summaryWith(null), ['r9 is unreachable from this machine'])
})
