import assert from 'node:assert/strict'
import test from 'node:test'
import type { MemberRole, MemberState, Standing, Verdict } from './contract.ts'
import { judge, type Judged } from './judge.ts'

const member = (id: string, role: MemberRole, more: Partial<Standing> = {}): Standing => {
  const state: MemberState = more.state ?? 'at head'
  const active = state === 'at head' && (role !== 'master' || id === 'm1')
  return { id, role, state, since: 1_000, behind: 0, levelInMs: null, active, conditions: [], ...more }
}

/** Two masters and three replicas at block 5,166. @param changed by id */
const cluster = (
  changed: Readonly<Record<string, Partial<Standing>>> = {},
  more: Partial<Judged> = {},
): Judged => ({
  members: [
    member('client', 'client', changed['client']),
    ...['m1', 'm2'].map((id) => member(id, 'master', changed[id])),
    ...['r1', 'r2', 'r3'].map((id) => member(id, 'replica', changed[id])),
    member('gateway', 'gateway', changed['gateway']),
  ],
  ...{ served: { number: 5_166 }, traffic: { failed: 0 }, dev: null, chain: { hasHoles: false }, ...more },
})

const gone = (since = 2_000): Partial<Standing> => ({ state: 'gone', since })
const late = (more: Partial<Standing> = {}): Partial<Standing> => ({
  ...{ state: 'catching up', since: 2_000, behind: 1_200, active: false, ...more },
})

const has = (...conditions: readonly string[]): Partial<Standing> => ({ conditions })
/** Beside a running node. */
const LIVING = { chain: { hasHoles: true } }

const said = ({ level, title, effect, advice }: Verdict): string =>
  [`${level}: ${title}.`, effect, ...(advice === null ? [] : [`→ ${advice}`])].join(' ')

/** Each situation, and the full text that an operator reads about it. */
const SENTENCES: readonly (readonly [string, Judged, string])[] = [
  ['a healthy cluster', cluster(), 'good: All is well. All 3 replicas have the newest block and answer.'],
  [
    'a healthy cluster of one replica',
    { ...cluster(), members: [member('r1', 'replica')] },
    'good: All is well. r1 has the newest block and answers.',
  ],
  [
    'a healthy cluster of two replicas',
    { ...cluster(), members: [member('r1', 'replica'), member('r2', 'replica')] },
    'good: All is well. Both replicas have the newest block and answer.',
  ],
  [
    'a replica that the gateway does not ask',
    cluster({ r2: { active: false } }),
    'good: All is well. 2 of 3 replicas answer. The gateway does not ask r2 now.',
  ],
  [
    'a gateway that is gone',
    cluster({ gateway: gone() }),
    'bad: The gateway is gone. Users get no answer from it. The replicas still answer at their own addresses. → Start it again. It needs no data for that.',
  ],
  [
    'a gateway of a dev cluster that is gone',
    cluster({ gateway: gone() }, { dev: {} }),
    'bad: The gateway is gone. Users get no answer from it. The replicas still answer at their own addresses. → Nothing: it is started again. It needs no data for that.',
  ],
  [
    'a cluster before its first block',
    cluster({}, { served: null }),
    'watch: Waiting for the first block. Requests are answered as soon as one replica has it.',
  ],
  [
    'a cluster without replicas',
    cluster({ r1: gone(), r2: gone(), r3: late() }),
    'bad: No replica can answer. Users wait, then get an error. → Look at the first replica’s log: what stops one often stops all.',
  ],
  [
    'a client that is gone',
    cluster({ client: gone() }),
    'bad: The execution client is gone. Users can read up to block 5,166. No new block comes. Transactions are refused. → Start the client again. The masters go on by themselves.',
  ],
  [
    'a chain without new blocks',
    cluster({ client: { state: 'standing still' } }),
    'bad: The chain stands still. Users can read up to block 5,166. Drover works: the client has no newer block. → Look at the execution client and at the consensus client beside it.',
  ],
  [
    'a client that is gone and had state that no replica has',
    cluster({ client: gone() }, LIVING),
    'bad: The execution client is gone. Users can read up to block 5,166. No new block comes. Transactions are refused, and so are reads that only the client can answer. → Start the client again. The masters go on by themselves.',
  ],
  [
    'a living cluster without masters',
    cluster({ m1: gone(), m2: gone() }, LIVING),
    'bad: All masters are gone. Users can read up to block 5,166, which grows old. Transactions are refused, and so are reads that only the client can answer. → Start one master: it goes on where the feed ends.',
  ],
  [
    'a living cluster whose masters are far behind',
    cluster({ m1: late({ active: true }) }, LIVING),
    'watch: The masters catch up. Users see block 5,166, and the client is 1,200 blocks ahead. Reads of state that no replica has fail. → Wait. If the distance grows, the machine of the masters is too slow.',
  ],
  [
    'a feed that no master reaches',
    cluster({ m1: has('feed/away'), m2: gone() }),
    'bad: The feed stands still. Users can read up to block 5,166, which grows old. A running master still takes transactions. → Look at the feed host or the brokers: they may be gone, or their disk is full.',
  ],
  [
    'a full disk',
    cluster({ r2: has('store/disk-low', 'feed/short') }),
    'watch: r2: the disk is full. No block is written until there is room. No request failed in the last minute. → Make room: it goes on by itself.',
  ],
  [
    'full disks of all replicas',
    cluster({ r1: has('store/disk-low'), r2: has('store/disk-low'), r3: gone() }),
    'bad: r1 and r2: the disk is full. No block is written until there is room. Users can read up to block 5,166, which may grow old. → Make room: it goes on by itself.',
  ],
  [
    'one of two clients that is gone',
    cluster({ m2: has('master/client-away') }),
    'watch: m2: the execution client does not answer. No request failed in the last minute. → Look at the execution client, and at --client.',
  ],
  [
    'a head that is held',
    cluster({ gateway: has('gateway/head-held') }),
    'bad: gateway: the served head stands still though a later one is there. Users can read up to block 5,166, which may grow old. → Compare the releases and options of the replicas: the log of the gateway has the reason.',
  ],
  [
    'a condition that another sentence tells, and one of a later release',
    cluster({ r2: has('replica/behind', 'later/release') }),
    'good: All is well. All 3 replicas have the newest block and answer.',
  ],
  [
    'a cluster without masters',
    cluster({ m1: gone(), m2: gone() }),
    'bad: All masters are gone. Users can read up to block 5,166, which grows old. Transactions are refused. → Start one master: it goes on where the feed ends.',
  ],
  [
    'masters that refuse a block',
    cluster({ m1: { state: 'standing still' }, m2: gone() }),
    'bad: The masters take no new block. Users can read up to block 5,166, which grows old. Transactions still reach the client. → A block may not equal its header, or the feed is slow: the masters’ logs name it.',
  ],
  [
    'masters that catch up',
    cluster({ m1: late({ active: true, levelInMs: 240_000 }) }),
    'watch: The masters catch up: about 4 min left. Users see block 5,166, and the client is 1,200 blocks ahead. → Wait. If the distance grows, the machine of the masters is too slow.',
  ],
  [
    'a replica that is gone',
    cluster({ r2: gone() }),
    'watch: r2 is gone. No request failed in the last minute. 2 of 3 replicas answer. → Start it again: it goes on at the block it had.',
  ],
  [
    'replicas of a dev cluster that are gone',
    cluster({ r2: gone(), r3: gone() }, { dev: {}, traffic: { failed: 1 } }),
    'watch: r2 and r3 are gone. 1 request failed in the last minute. 1 of 3 replicas answers. → Nothing: they are started again, and go on at the blocks they had.',
  ],
  [
    'a replica that catches up at a known pace',
    cluster({ r2: late({ levelInMs: 4_100 }) }, { traffic: { failed: 1_200 } }),
    'watch: r2 catches up: about 4 s left. 1,200 requests failed in the last minute. 2 of 3 replicas answer.',
  ],
  [
    'replicas that catch up, one of them at no known pace',
    cluster({ r1: late({ levelInMs: 4_100 }), r2: late() }, { traffic: { failed: null } }),
    'watch: r1 and r2 catch up. 1 of 3 replicas answers. → Wait. If the distance grows, the disk or the processor is too slow.',
  ],
  [
    'one master of two that is gone',
    cluster({ m2: gone() }),
    'watch: m2 is gone. No request failed in the last minute. Another master takes new blocks. → Start it again before the other one fails.',
  ],
]

for (const [what, facts, text] of SENTENCES)
  test(`the verdict on ${what}`, () => assert.equal(said(judge(facts)), text))

test('of two troubles the graver one is told', () => {
  const { title, since } = judge(cluster({ r2: gone(), client: gone(7_000) }))
  assert.deepEqual([title, since], ['The execution client is gone', 7_000])
})

test('all is well since the last member came back', () => {
  assert.equal(judge(cluster({ r2: { since: 9_000 }, m2: { since: null } })).since, 9_000)
})
