import assert from 'node:assert/strict'
import { test } from 'node:test'
import { judge, type StatusRun, type Trial } from './judge.ts'

type Status = Exclude<StatusRun['status'], string>

const PATH = {
  ...({ from: 'g1', fromRole: 'gateway', fromHost: 'h1' } as const),
  ...({ to: 'r2', toRole: 'replica', toHost: 'h2' } as const),
  ...{ since: null, error: null },
}
const VERDICT = { level: 'critical', title: '', effect: '', advice: null, since: null } as const
const statuses = (more: Partial<Status> = {}): StatusRun[] => [
  {
    host: 'h2',
    sentMs: 5_000,
    doneMs: 7_000,
    status: { verdict: VERDICT, unreachable: [PATH], lostHosts: [], ...more },
  },
]
const head = (number: number, more = {}) => ({
  ...{ gateway: 'h2', connection: 0, atMs: 2_000 * number, builtMs: 2_000 * number },
  ...{ number, hash: `#${number}`, parentHash: `#${number - 1}`, ...more },
})
const SERVED = {
  gateway: 'h2',
  sentMs: 6_000,
  doneMs: 6_010,
  uncached: { isRight: true, headBuiltMs: 6_000 },
}
const REFUSED = { gateway: 'h1', sentMs: 1_000, doneMs: 6_000, error: 'refused' }

/** The gateway on h1 is cut off from a replica and refuses, while the one on h2 goes on. */
const CLEAN: Trial = {
  expected: {
    cuts: [{ from: { host: 'h1', role: 'gateway' }, to: { host: 'h2', role: 'replica' } }],
    mayFail: ['h1'],
  },
  gateways: ['h1', 'h2'],
  faultMs: 0,
  healMs: 10_000,
  reads: [SERVED, REFUSED],
  probes: [{ gateway: 'h1', sentMs: 5_000, doneMs: 5_001, isReady: false }],
  notifications: [head(1), head(1, { hash: 'sibling', builtMs: 3_000 }), head(2, { parentHash: 'sibling' })],
  transactions: [{ gateway: 'h2', sentMs: 1, outcome: 'included' }],
  statuses: statuses(),
}

const INJECTIONS: readonly (readonly [RegExp, Partial<Trial>])[] = [
  [/h1 failed a read/, { expected: { ...CLEAN.expected, mayFail: [], mayStall: true } }],
  [/h1 was ready while it failed/, { probes: [] }],
  [/wrong balance/, { reads: [{ ...SERVED, uncached: { isRight: false, headBuiltMs: 6_000 } }] }],
  [/did not resume at h2/, { reads: [{ ...SERVED, uncached: { isRight: true, headBuiltMs: 1_000 } }] }],
  [/did not resume at h2/, { reads: [{ ...SERVED, doneMs: 11_000 }] }],
  [/skipped a head/, { notifications: [head(1), head(3)] }],
  [/skipped a head/, { notifications: [head(1), head(2, { parentHash: 'sibling' })] }],
  [/stepped back/, { notifications: [head(1), head(2), head(1)] }],
  [/unknown block/, { notifications: [head(1, { builtMs: undefined })] }],
  [/was disconnected/, { notifications: [head(1), head(2, { connection: 1 })] }],
  [/was lost/, { transactions: [{ gateway: 'h1', sentMs: 1, outcome: 'lost' }] }],
  [/healthy while h1 refused/, { statuses: statuses({ verdict: { ...VERDICT, level: 'ok' } }) }],
  [/does not say that the gateway on h1 cannot reach/, { statuses: statuses({ unreachable: [] }) }],
  [/does not say/, { statuses: statuses({ unreachable: [{ ...PATH, toRole: 'master' }] }) }],
  [/without a fault/, { statuses: statuses({ unreachable: [PATH, { ...PATH, toHost: 'h3' }] }) }],
  [/was not read/, { statuses: [] }],
]

test('judge accepts a trial in which only the expected gateway fails', () => {
  assert.deepEqual(judge(CLEAN), [])
})

test('judge finds each injected violation, and no other', () => {
  for (const [expected, injection] of INJECTIONS) {
    const violations = judge({ ...CLEAN, ...injection })
    assert.equal(violations.length, 1, `${expected}: ${violations.join('; ')}`)
    assert.match(violations[0] as string, expected)
  }
})
