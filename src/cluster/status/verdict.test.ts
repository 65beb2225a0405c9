import assert from 'node:assert/strict'
import test from 'node:test'
import { type ConditionCode, CONDITIONS, toConditionCode } from '#base/telemetry/condition-table.ts'
import type { Gateway, MemberRole, MemberState, MemberSummary, Verdict } from './contract.ts'
import { worstCondition } from './impact.ts'
import { computeVerdict, type VerdictInput } from './verdict.ts'

const member = (id: string, role: MemberRole, more: Partial<MemberSummary> = {}): MemberSummary => {
  const state: MemberState = more.state ?? 'at head'
  const active = state === 'at head' && (role !== 'master' || id === 'm1')
  return { id, role, state, since: 1_000, behind: 0, catchUpMs: null, active, conditions: [], ...more }
}

const GATEWAY: Gateway = {
  id: 'gateway',
  host: null,
  service: 'serving',
  isReady: true,
  reason: null,
  isCoordinator: false,
  head: 5_166,
  requestsPerSecond: 0,
  isFailingRequests: false,
  failingMethods: [],
  failures: [],
  reachesMaster: true,
}
const STALE = { gateways: [{ ...GATEWAY, service: 'stale head', failures: ['stale reads'] }] } as const
const NO_SENDS = { gateways: [{ ...GATEWAY, failures: ['transactions'] }] } as const

/**
 * Builds a cluster of two masters and three replicas at block 5,166. @param changed overrides, by member id
 */
const cluster = (
  changed: Readonly<Record<string, Partial<MemberSummary>>> = {},
  more: Partial<VerdictInput> = {},
): VerdictInput => ({
  members: [
    member('client', 'client', changed['client']),
    ...['m1', 'm2'].map((id) => member(id, 'master', changed[id])),
    ...['r1', 'r2', 'r3'].map((id) => member(id, 'replica', changed[id])),
    member('gateway', 'gateway', changed['gateway']),
  ],
  gateways: [
    changed['gateway']?.state === 'down' ? { ...GATEWAY, service: 'unknown', isReady: null } : GATEWAY,
  ],
  network: {
    lostHosts: [],
    feed: null,
    control: null,
    hosts: [],
    cuts: [],
    clients: [],
    services: [],
    damage: [],
    lowDisks: [],
  },
  served: { number: 5_166 },
  traffic: { failed: 0 },
  dev: null,
  chain: { hasPartialState: false },
  ...more,
})

const down = (since = 2_000): Partial<MemberSummary> => ({ state: 'down', since })
const lagging = (more: Partial<MemberSummary> = {}): Partial<MemberSummary> => ({
  state: 'catching up',
  since: 2_000,
  behind: 1_200,
  active: false,
  ...more,
})

const has = (...conditions: readonly ConditionCode[]): Partial<MemberSummary> => ({ conditions })
/** A cluster that is attached to a running node. */
const ATTACHED = { chain: { hasPartialState: true } }

const CLIENT_CUT = 'm2 cannot reach its node'
const clientCut = (...otherCuts: readonly string[]): Partial<VerdictInput> => ({
  network: { ...cluster().network, cuts: [...otherCuts, CLIENT_CUT], clients: [CLIENT_CUT] },
})

const UNTRUSTED = {
  reason: 'this release does not know the fork moonTime 9',
  source: 'walk',
  matched: 1_200,
  remedy: 'upgrade drover',
}

const format = ({ level, title, effect, advice }: Verdict): string =>
  [`${level}: ${title}.`, effect, ...(advice === null ? [] : [`→ ${advice}`])].join(' ')

/** Each situation with the full text of its verdict. */
const CASES: readonly (readonly [string, VerdictInput, string])[] = [
  ['a healthy cluster', cluster(), 'ok: Healthy. All 3 replicas are serving the latest block.'],
  [
    'blocks without trusted rules',
    cluster({ m1: has('fork/no-rules'), r1: has('fork/no-rules') }, { rules: UNTRUSTED }),
    "warning: Following without rules. The node serves traces, fees, and the calls that are not portable. This release does not know the fork moonTime 9. Blocks are proven by comparing their tries over the node's P2P port (walk). Blocks that the nearest rules have matched in a row: 1,200. → Upgrade drover.",
  ],
  [
    'a chain that is meant to run without rules',
    cluster({ m1: has('fork/no-rules'), r1: has('fork/no-rules') }, { rules: { ...UNTRUSTED, remedy: '' } }),
    'ok: Healthy. All 3 replicas are serving the latest block.',
  ],
  [
    'a master that is down, which the lack of rules does not hide',
    cluster({ m1: has('fork/no-rules'), m2: down() }, { rules: UNTRUSTED }),
    'warning: Master m2 is down. No request failed in the last minute. Another master is publishing new blocks. → Restart it before the other one fails.',
  ],
  [
    'a healthy cluster of one replica',
    { ...cluster(), members: [member('g1', 'gateway'), member('r1', 'replica')] },
    'ok: Healthy. r1 is serving the latest block.',
  ],
  [
    'a healthy cluster of two replicas',
    { ...cluster(), members: [member('g1', 'gateway'), member('r1', 'replica'), member('r2', 'replica')] },
    'ok: Healthy. Both replicas are serving the latest block.',
  ],
  [
    'a replica that the gateway does not route to',
    cluster({ r2: { active: false } }),
    'ok: Healthy. 2 of 3 replicas are serving. The gateway is not routing to r2.',
  ],
  [
    'a gateway that is down',
    cluster({ gateway: down() }),
    'critical: Gateway is down. Requests to it fail. The replicas still serve at their own addresses. → Restart it. It stores no chain data.',
  ],
  [
    'a gateway that is down in a dev cluster',
    cluster({ gateway: down() }, { dev: { stopped: [] } }),
    'critical: Gateway is down. Requests to it fail. The replicas still serve at their own addresses. → No action needed: it restarts automatically. It stores no chain data.',
  ],
  [
    'a cluster before its first block',
    cluster({}, { served: null, isNew: true }),
    'warning: Waiting for the first block. Requests are served as soon as one replica has it. → If this lasts, check the master’s log: it begins a feed only after its node has synced.',
  ],
  [
    'a cluster without replicas',
    cluster({ r1: down(), r2: down(), r3: lagging() }),
    'warning: No replica is available. The gateway is serving. Down: r1 and r2. → Check the first replica’s log: one cause often stops all replicas.',
  ],
  [
    'a node that is down',
    cluster({ client: down() }, NO_SENDS),
    'critical: Node is down. Reads are served at block 5,166. No new blocks arrive. Transactions are rejected. → Check the node, and restart it if it stays down. The masters resume automatically.',
  ],
  [
    'a chain without new blocks',
    cluster({ client: { state: 'stalled' } }),
    'critical: Chain stalled. Reads are served at block 5,166. Drover is working, but the node has no newer block. → Check the node, its peers, and any consensus client or rollup node.',
  ],
  [
    'a node that is down while replicas have partial state',
    cluster({ client: down() }, { ...ATTACHED, ...NO_SENDS }),
    'critical: Node is down. Reads are served at block 5,166. No new blocks arrive. Transactions are rejected, and so are reads that need the node. → Check the node, and restart it if it stays down. The masters resume automatically.',
  ],
  [
    'an attached cluster without masters',
    cluster({ m1: down(), m2: down() }, { ...ATTACHED, ...NO_SENDS }),
    'critical: All masters are down. Reads are served at block 5,166, which is falling behind. Transactions are rejected, and so are reads that need the node. → Start a master. It resumes from the end of the feed.',
  ],
  [
    'an attached cluster whose masters are far behind',
    cluster({ m1: lagging({ active: true }) }, { ...ATTACHED, ...STALE }),
    'critical: Masters are catching up. The node is 1,200 blocks ahead of the feed. Reads are served at block 5,166, which is falling behind, and receipts do not arrive. State that no replica has stays readable until the node prunes it. → Wait. If the lag grows, the masters’ machine is too slow.',
  ],
  [
    'a feed that no master can reach',
    cluster({ m1: has('feed/unreachable'), m2: down() }, STALE),
    'critical: Feed stalled. Reads are served at block 5,166, which is falling behind, and receipts do not arrive. → Check the feed host or the brokers: they may be down or out of disk space.',
  ],
  [
    'a full disk',
    cluster({ r2: has('store/disk-low', 'feed/low-retention') }),
    'warning: r2: the disk is full. Block writes are paused. No request failed in the last minute. → Free disk space; writing resumes automatically.',
  ],
  [
    'full disks on all replicas',
    cluster({ r1: has('store/disk-low'), r2: has('store/disk-low'), r3: down() }, STALE),
    'critical: r1 and r2: the disk is full. Block writes are paused. Reads are served at block 5,166, which is falling behind, and receipts do not arrive. → Free disk space; writing resumes automatically.',
  ],
  [
    'one of two nodes being down',
    cluster({ m2: has('master/client-unreachable') }),
    'warning: m2: the node is unreachable. No request failed in the last minute. → See the log for the reason; check the node, the network, DNS and the --client address.',
  ],
  [
    'a master that cannot reach its node',
    cluster({}, clientCut()),
    'warning: m2 cannot reach its node. The gateway is serving. No request failed in the last minute. → Start the node, or run drover doctor on that machine. The master resumes automatically.',
  ],
  [
    'a node that is down for maintenance',
    cluster({ m2: { state: 'maintaining' } }, clientCut()),
    'warning: The node of m2 is under maintenance. The gateway is serving. No request failed in the last minute. → Wait until it has ended. drover maintain --status shows the lease and its reason.',
  ],
  [
    'a stalled served head',
    cluster({ gateway: has('gateway/head-stalled') }, STALE),
    'critical: gateway: the served head is stalled although a newer head exists. Reads are served at block 5,166, which is falling behind, and receipts do not arrive. → Compare the releases and options of the replicas; see the gateway log for the reason.',
  ],
  [
    'a condition that another problem covers, and an unknown condition',
    cluster({ r2: has('replica/behind', toConditionCode('later/release')) }),
    'ok: Healthy. All 3 replicas are serving the latest block.',
  ],
  [
    'a cluster without masters',
    cluster({ m1: down(), m2: down() }, NO_SENDS),
    'critical: All masters are down. Reads are served at block 5,166, which is falling behind. Transactions are rejected. → Start a master. It resumes from the end of the feed.',
  ],
  [
    'masters that reject a block',
    cluster({ m1: { state: 'stalled' }, m2: down() }, STALE),
    'critical: Masters stalled. Reads are served at block 5,166, which is falling behind, and receipts do not arrive. → A block may not match its header, or the feed is slow. Check the masters’ logs.',
  ],
  [
    'masters that are catching up',
    cluster({ m1: lagging({ active: true, catchUpMs: 240_000 }) }),
    'warning: Masters are catching up: about 4 min left. The node is 1,200 blocks ahead of the feed. The gateway is serving. → Wait. If the lag grows, the masters’ machine is too slow.',
  ],
  [
    'a replica that is down',
    cluster({ r2: down() }),
    'warning: Replica r2 is down. No request failed in the last minute. 2 of 3 replicas are serving. → Restart it: it resumes from its last block.',
  ],
  [
    'replicas that are down in a dev cluster',
    cluster({ r2: down(), r3: down() }, { dev: { stopped: [] }, traffic: { failed: 1 } }),
    'warning: Replicas r2 and r3 are down. 1 request failed in the last minute. 1 of 3 replicas is serving. → No action needed: each replica restarts automatically and resumes from its last block.',
  ],
  [
    'a replica that is catching up at a known rate',
    cluster({ r2: lagging({ catchUpMs: 4_100 }) }, { traffic: { failed: 1_200 } }),
    'warning: Replica r2 is catching up: about 4 s left. 1,200 requests failed in the last minute. 2 of 3 replicas are serving.',
  ],
  [
    'replicas that are catching up, one at an unknown rate',
    cluster({ r1: lagging({ catchUpMs: 4_100 }), r2: lagging() }, { traffic: { failed: null } }),
    'warning: Replicas r1 and r2 are catching up. 1 of 3 replicas is serving. → Wait. If the lag grows, the disk or the CPU is too slow.',
  ],
  [
    'one of two masters being down',
    cluster({ m2: down() }),
    'warning: Master m2 is down. No request failed in the last minute. Another master is publishing new blocks. → Restart it before the other one fails.',
  ],
]

for (const [what, facts, text] of CASES)
  test(`computeVerdict describes ${what}`, () => assert.equal(format(computeVerdict(facts)), text))

test('computeVerdict reports the more severe of two problems', () => {
  const { title, since } = computeVerdict(cluster({ r2: down(), client: down(7_000) }))
  assert.deepEqual([title, since], ['Node is down', 7_000])
})

test('maintenance hides neither another cut nor that it is overdue', () => {
  const m2 = { state: 'maintaining' } as const
  assert.equal(computeVerdict(cluster({ m2 }, clientCut('g1 cannot reach r1'))).title, 'g1 cannot reach r1')
  const overdue = cluster({ m2: { ...m2, ...has('maintenance/overdue') } }, clientCut())
  assert.equal(computeVerdict(overdue).title, CLIENT_CUT)
})

test('working replicas are not blamed while the gateways wait for a feed that was replaced', () => {
  const gateway = has('gateway/feed-missing')
  const verdictWith = (replica: Partial<MemberSummary>) =>
    computeVerdict(cluster({ gateway, r1: replica, r2: replica, r3: replica }, STALE))
  assert.equal(verdictWith({ active: false }).level, 'critical')
  assert.match(verdictWith({ active: false }).advice ?? '', /drover switch --force/)
  assert.equal(verdictWith(lagging()).title, 'All replicas are catching up')
})

test('a healthy verdict starts when the last member recovered', () => {
  assert.equal(computeVerdict(cluster({ r2: { since: 9_000 }, m2: { since: null } })).since, 9_000)
})

test('replicas that lack the feed are not blamed while the gateways follow the node', () => {
  const r = lagging(has('feed/unreachable'))
  const { level, title } = computeVerdict(
    cluster({ gateway: has('gateway/following-node'), r1: r, r2: r, r3: r }),
  )
  assert.deepEqual([level, title], ['warning', 'Feed stalled'])
})

test('masters that have not read the feed are no outage while their nodes serve the callers', () => {
  const joining = lagging({ behind: null })
  const members = { gateway: has('gateway/following-node'), m1: joining, m2: joining }
  const served = cluster(members, { gateways: [{ ...GATEWAY, service: 'through the node' }] })
  assert.equal(computeVerdict(served).effect, 'The gateway sends reads to a node.')
  assert.match(computeVerdict(cluster(members, NO_SENDS)).effect, /Transactions are rejected/)
})

test('no member that is stalled is part of a healthy verdict', () => {
  for (const id of ['client', 'm1', 'm2', 'r1'])
    assert.notEqual(computeVerdict(cluster({ [id]: { state: 'stalled' } })).level, 'ok', id)
})

test('the loss of the complete replicas comes before the replica that waits for them', () => {
  const stuck = lagging(has('replica/catching-up', 'replica/no-join-point'))
  const lost = cluster({ r1: down(), r2: down(), gateway: has('gateway/no-full-state') })
  const members = [...lost.members, member('od1', 'replica', stuck)]
  assert.equal(
    format(computeVerdict({ ...lost, members, reads: { withoutNode: 0.03 } })),
    'warning: Replicas r1 and r2 are down, and no other has the full state. The node serves the state that the others lack. The node served 97 % of the reads in the last minute. No request failed in the last minute. → Restart them, and watch the node’s load meanwhile.',
  )
  assert.equal(computeVerdict(cluster({ r1: down(), r3: stuck })).title, 'Replica r1 is down')
  assert.equal(
    computeVerdict(cluster({ r3: stuck })).title,
    'r3: the replica is waiting for a complete replica',
  )
})

test('a condition that affects nobody yet hides no other problem', () => {
  const failing = { gateways: [{ ...GATEWAY, isFailingRequests: true }] }
  for (const code of ['feed/low-retention', 'fork/ahead', 'backfill/stalled'] as const) {
    const titleWith = (changed: Parameters<typeof cluster>[0], more = {}) =>
      computeVerdict(cluster({ r1: has(code), ...changed }, more)).title
    assert.match(titleWith({}), /^r1: /)
    assert.equal(titleWith({ m2: down() }), 'Master m2 is down')
    assert.equal(titleWith({ r2: lagging() }), 'Replica r2 is catching up')
    assert.match(titleWith({ r3: has('snapshot/unreadable') }), /^r3: the snapshot storage/)
    assert.match(titleWith({}, failing), /is failing requests$/)
  }
})

test('a condition that fails calls comes before the fault of one member', () => {
  const { title } = computeVerdict(
    cluster({ r1: has('store/disk-low'), gateway: has('gateway/part-missing') }),
  )
  assert.equal(title, 'gateway: no replica stores one part of the chain')
})

test('an error outranks members that are down, and a condition that needs no action is never the headline', () => {
  for (const [code, { level }] of Object.entries(CONDITIONS)) {
    if (level === 'info') assert.equal(worstCondition([toConditionCode(code)]), undefined, code)
    if (level === 'error')
      assert.equal(worstCondition([toConditionCode(code)], ['waiting', 'node', 'latent']), undefined, code)
  }
})

test('while the head follows the node, the verdict names whatever keeps the replicas behind', () => {
  const following = { gateways: [{ ...GATEWAY, service: 'through the node' }] } as const
  const verdictWith = (r: Partial<MemberSummary>, m: Partial<MemberSummary> = {}) =>
    computeVerdict(
      cluster({ gateway: has('gateway/following-node'), r1: r, r2: r, r3: r, m1: m, m2: m }, following),
    )
  assert.equal(
    format(verdictWith(lagging(has('replica/catching-up')))),
    'warning: All replicas are catching up. The gateway sends reads to a node. → Wait. If the lag grows, the disk or the CPU is too slow.',
  )
  assert.equal(verdictWith(lagging(), lagging({ behind: 64 })).title, 'Masters are catching up')
  assert.equal(verdictWith(lagging(), { state: 'stalled' }).title, 'Masters stalled')
  assert.equal(
    verdictWith({ state: 'stalled', ...has('replica/bad-frame') }).title,
    'r1, r2 and r3: sync has stopped at a bad frame',
  )
})

test('replicas that are down are not said to serve', () => {
  const { effect } = computeVerdict(cluster({ gateway: down(), r1: down(), r2: down(), r3: down() }))
  assert.equal(effect, 'Requests to it fail.')
})
