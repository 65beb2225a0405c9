import assert from 'node:assert/strict'
import test from 'node:test'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import {
  type LoadReport,
  type MemberReport,
  parseClusterReports,
  withoutCallers,
} from '#cluster/status/reports/member-report.ts'
import { gatewayReport } from '#cluster/status/testing/reports.ts'
import { renderLoad } from './load-view.ts'

const IDLE: LoadReport = { cores: 0, callsPerSecond: 0, queuedCalls: 0, clientRequestsPerSecond: {} }
const ROLES = { g: 'gateway', m: 'master', r: 'replica', o: 'replica' } as const

/** The first letter of a name is its role, or `o` for an on-demand replica. Without a load, it is of release 0.3.0. */
function member(name: string, load?: Partial<LoadReport>, more: Partial<MemberReport> = {}): MemberReport {
  const role = ROLES[name[0] as keyof typeof ROLES]
  const own = { name, role, address: `${name}:1`, conditions: [], peers: [], members: [] }
  return { ...own, load: load && { ...IDLE, ...load }, ...more }
}

function render(members: readonly MemberReport[], { rowsMax = 10, isPublic = false } = {}): string[] {
  const replicas = members
    .filter(({ role }) => role === 'replica')
    .map(({ name: id, address }) => {
      const kind = { hasPartialState: id[0] === 'o', isOnDemand: id[0] === 'o' }
      return {
        id,
        address,
        phase: 'ready' as const,
        phaseSeconds: 60,
        lag: 0,
        routable: true,
        conditions: [],
        ...kind,
      }
    })
  const readsInLastMinute = {
    bySource: { node: 1 },
    forwarded: [{ method: 'eth_call', text: 'old', count: 1 }],
  }
  const reports = members.map((report) =>
    report.role === 'gateway'
      ? { ...report, gateway: gatewayReport({ id: report.name, replicas, readsInLastMinute }) }
      : report,
  )

  const json = JSON.stringify({ reports, unheard: [] })
  const { status } = statusFromReports(parseClusterReports(isPublic ? withoutCallers(json) : json), 0)
  return renderLoad(status, rowsMax).slice(1)
}

const key = (name: string, calls: number) => ({ kind: 'key', name, reason: 'state is old', calls })

test('renderLoad shows what each node gets beside what callers send, and who causes it', () => {
  const members = [
    member(
      'g1',
      { callsPerSecond: 6 },
      { consumers: [key('a', 50), key('b', 40), key('c', 30), key('d', 29)] },
    ),
    member('g2', { callsPerSecond: 4 }, { consumers: [key('d', 29)] }),
    member(
      'm1',
      { clientRequestsPerSecond: { follow: 1, forwarded: 10, sample: 0 } },
      { clientId: 'shared' },
    ),
    member('m2', { clientRequestsPerSecond: { follow: 1, fetch: 20 } }, { clientId: 'shared' }),
    member('m3', { clientRequestsPerSecond: { follow: 1, sample: 0.02 } }, { clientId: 'own' }),
  ]

  assert.deepEqual(render(members), [
    'Load in the last minute: 10 calls/s from callers, 33 requests/s to the nodes',
    '  node of    req/s  by cause',
    '  m1 and m2  32     fetch 20, forwarded 10, follow 2.0',
    '  m3         1.0    follow 1.0, sample <0.1',
    '  needed the node  calls  reason',
    '  key d            58     state is old',
    '  key a            50     state is old',
    '  key b            40     state is old',
  ])
  assert.match(
    render(members, { isPublic: true }).slice(4).join('\n'),
    /^ {2}The contracts, .* --admin-port\.$/,
  )
})

test('renderLoad collapses the replicas that are alike, unless all members are listed', () => {
  const warm = (i: number) => member(`o${i}`, { callsPerSecond: 100 + i, cores: 0.5, hitRatio: 0.98 })
  const members = [
    member('g1', {}, { consumers: [] }),
    ...[1, 2, 3, 4, 5].map(warm),
    member('o6', { callsPerSecond: 100, cores: 0.5, hitRatio: 0.4 }),
    member('r1', { callsPerSecond: 100, cores: 0.5, hitRatio: 1 }),
    member('r2', { callsPerSecond: 100, cores: 1.5, queuedCalls: 7 }),
  ]

  assert.deepEqual(render(members).slice(1), [
    '  each of                kind       calls/s  CPU cores  queued  hit ratio',
    '  r1                     complete   100      0.50       0       –',
    '  r2                     complete   100      1.50       7       –',
    '  o1, o2, o3 and 2 more  on demand  103      0.50       0       98.0 %',
    '  o6                     on demand  100      0.50       0       40.0 %',
  ])
  assert.equal(render(members, { rowsMax: Infinity }).length, 2 + 8)
  assert.equal(render(members, { rowsMax: 3 }).at(-1), '  and more; --members lists them')
})

test('renderLoad advises another member only if its whole kind is saturated', () => {
  const line = (ratios: Record<string, number>): string =>
    render(
      Object.entries({ g1: 0.1, ...ratios }).map(([name, saturation]) => member(name, { saturation })),
    ).at(-1) ?? ''

  assert.equal(
    line({ r1: 0.5, o1: 0.2 }),
    'Nothing is saturated. The busiest is the complete replica r1, at 50 %.',
  )
  assert.equal(
    line({ r1: 0.1, o1: 0.8, o2: 1 }),
    'The on-demand replicas o1 and o2 are saturated, at 90 %: add an on-demand replica.',
  )
  assert.match(line({ g1: 0.9, r1: 1, r2: 0.1 }), /^The gateway g1 is saturated, at 90 %: add a gateway/)
  assert.match(
    line({ r1: 1, r2: 0.1 }),
    /^The complete replica r1 is saturated, at 100 %: others of its kind have room/,
  )
})

test('renderLoad claims nothing about members of release 0.3.0', () => {
  assert.deepEqual(render([member('g1'), member('m1'), member('r1')]), [])

  const members = [
    member('g1', { callsPerSecond: 5 }),
    member('g2'),
    member('m1', { clientRequestsPerSecond: { follow: 1 } }),
  ]
  assert.equal(render(members)[0], 'Load in the last minute: 1.0 requests/s to the node')
})
