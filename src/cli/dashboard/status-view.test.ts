import assert from 'node:assert/strict'
import test from 'node:test'
import type { ClusterStatus, Member } from '#dashboard/contract.ts'
import { renderStatusView } from './status-view.ts'
import { RecentReads } from '#gateway/status/recent-reads.ts'
import { readsOf } from '#dashboard/model/reads.ts'

const member = (id: string, role: Member['role'], more: Partial<Member> = {}): Member => ({
  id,
  role,
  state: 'at head',
  since: 0,
  behind: 0,
  catchUpMs: null,
  active: true,
  head: 5_166,
  address: null,
  version: null,
  outages: [],
  cost: null,
  conditions: [],
  ...more,
})

const STATUS: ClusterStatus = {
  at: 150_000,
  chain: { id: 1, blockTimeMs: 1_000, hasPartialState: false },
  verdict: {
    level: 'warning',
    title: 'Replica r2 is down',
    effect: '1 of 2 answers.',
    since: 146_500,
    advice: 'Wait.',
  },
  served: { number: 5_166, safe: null, finalized: 5_150, rollbacks: 0 },
  members: [
    member('client', 'client', { cost: { cores: 0.05, memoryBytes: 120_000_000, diskBytes: null } }),
    member('m1', 'master'),
    member('m2', 'master', { active: false }),
    member('r1', 'replica', { active: false }),
    member('r2', 'replica', { state: 'down', since: 146_500, head: null }),
    member('r3', 'replica', { state: 'catching up', behind: 1_200 }),
  ],
  gateways: [],
  unreachable: [],
  summary: [],
  lostHosts: [],
  feed: null,
  control: null,
  roundTrips: [],
  blocks: [],
  events: [],
  independence: null,
  reads: null,
  dev: null,
  traffic: { perSecond: [3, 20], methods: [], p50Ms: 0.84, p99Ms: 12.4, failed: 0 },
}

test('renderStatusView shows the verdict, four key figures and one row per member', () => {
  assert.deepEqual(renderStatusView(STATUS), [
    '▲ Replica r2 is down, for 3 s',
    '  1 of 2 answers.',
    '  Wait.',
    '',
    '  head                   5,166   finalized 5,150',
    '  block propagation p50  –',
    '  req/s                  20      0 failed in the last minute',
    '  latency p50            0.8 ms  p99 12 ms',
    '',
    '   member  state         for    head   CPU  memory  disk',
    '●  client  at head       2 min  5,166  5 %  120 MB  –',
    '●  m1      leader        2 min  5,166  –    –       –',
    '●  m2      standby       2 min  5,166  –    –       –',
    '●  r1      not routable  2 min  5,166  –    –       –',
    '▲  r2      down          3 s    –      –    –       –',
    '▲  r3      1,200 behind  2 min  5,166  –    –       –',
  ])
})

test('renderStatusView labels no master as standby while the leader is unknown', () => {
  const members = ['m1', 'm2'].map((id) => member(id, 'master', { active: false }))
  const lines = renderStatusView({ ...STATUS, members }).slice(-2)
  for (const line of lines) assert.match(line, /^● {2}m\d +at head /)
})

test('renderStatusView says how many reads were also compared with a dev node', () => {
  const reads = new RecentReads()
  reads.count({ method: 'eth_call', source: 'replica', reason: 'dev_node' }, 0)
  reads.count({ method: 'eth_getLogs', source: 'replica', reason: undefined }, 0)
  const lines = renderStatusView({ ...STATUS, reads: readsOf({ readsInLastMinute: reads.summary(0) }) })
  assert.deepEqual(lines.slice(4, 7), [
    'Reads served without the node: 100 % of 2 in the last minute (replica 100 %)',
    '  50.0 % were also compared with the dev node, which can change state without a block',
    '',
  ])
})

test('renderStatusView shows the share of reads served without the node, and never rounds it up to all', () => {
  const bySource = { gateway: 0, cache: 2_500, replica: 7_498, node: 1, upstream: 1 }
  const forwarded = [{ method: 'eth_getLogs', text: 'block is old', count: 2 }]
  const lines = renderStatusView({
    ...STATUS,
    reads: readsOf({ readsInLastMinute: { bySource, forwarded } }),
  })
  assert.deepEqual(lines.slice(4, 7), [
    'Reads served without the node: 99.9 % of 10,000 in the last minute (cache 25.0 %, replica 75.0 %, node 0.1 %, upstream 0.1 %)',
    '  forwarded    share  reason',
    '  eth_getLogs  0.1 %  block is old',
  ])
})
