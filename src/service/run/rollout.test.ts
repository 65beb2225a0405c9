import assert from 'node:assert/strict'
import test from 'node:test'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { fingerprintOf } from './changes.ts'
import { combineRoles, partsOf } from './combine.ts'
import { mayStop, type Observation, planRollout, type Readiness } from './rollout.ts'

const FILE = `cluster: eu
chain: mainnet
secretFile: secret
logLevel: info
machines:
  a: { address: 10.0.0.1, roles: [master, replica, gateway, dashboard] }
  b: { address: 10.0.0.2, roles: [replica] }
master: { client: geth.ipc }
replica: { stateHistory: 500 }
feed: { embedded: a }
`

/** Returns the processes of all machines, as one supervisor runs them on a single host. */
function processesIn(text: string): Process[] {
  const { machines } = parseClusterFile(text, { path: '/etc/drover/drover.yaml', environment: {} })
  return machines.flatMap(({ processes }) => processes)
}

function planOf(text: string, { from = FILE, arrange = (all: Process[]) => all } = {}): string {
  const rolesOf = (one: Process) => partsOf(one).map(({ role }) => role)
  const running = arrange(processesIn(from)).map((one) => ({
    ...one,
    roles: rolesOf(one),
    fingerprint: fingerprintOf(one),
  }))
  const name = (one: Process | undefined): string => (one ? `${one.machine}-${rolesOf(one).join('+')}` : '')
  return planRollout(running, arrange(processesIn(text)))
    .map(({ old, next }) => (name(old) === name(next) ? name(old) : `${name(old)}>${name(next)}`))
    .join(' ')
}

test('planRollout restarts only what has changed, and each process after those that it depends on', () => {
  assert.equal(planOf(FILE), '')
  assert.equal(planOf(FILE.replace('500', '600')), 'a-replica b-replica')
  assert.equal(
    planOf(FILE.replace('info', 'debug')),
    'a-feed a-master a-replica b-replica a-gateway a-dashboard',
  )
})

test('planRollout pairs a renamed process with its successor, and removes a replica after the others are back', () => {
  assert.equal(planOf(FILE.replace('  b:', '  c:')), 'b-replica>c-replica')
  assert.equal(
    planOf(FILE.replace('500', '600').replace('replica, gateway, dashboard', 'gateway')),
    'a-dashboard> b-replica a-replica>',
  )
})

test('planRollout restarts a process with both roles if either has changed', () => {
  const plan = (text: string) => planOf(text, { arrange: combineRoles })
  assert.equal(plan(FILE), '')
  assert.equal(plan(FILE.replace('500', '600')), 'b-replica a-gateway+replica')
  assert.equal(plan(`${FILE}gateway: { cacheSize: 1GiB }`), 'a-gateway+replica')
})

test('planRollout stops the old process of a role before that role starts in another', () => {
  for (const role of ['replica', 'gateway']) {
    const apart = FILE.replace('[replica]', `[${role}]`)
    const together = FILE.replace('[replica]', '[replica, gateway]')
    const steps = (from: string, text: string) => planOf(text, { from, arrange: combineRoles }).split(' ')
    assert.ok(steps(apart, together).includes(`b-${role}>b-gateway+replica`))
    assert.ok(steps(together, apart).includes(`b-gateway+replica>b-${role}`))
  }
})

function seen(role: Process['role'], readiness: Readiness, more: Partial<Observation> = {}): Observation {
  const hasRegressed = readiness === 'failing' && more.awaitedMs !== undefined
  return { role, readiness, steadyMs: 3_600_000, awaitedMs: undefined, hasRegressed, ...more }
}

const FOR_AN_HOUR = { awaitedMs: 3_600_000 }

for (const role of ['master', 'replica', 'gateway'] as const)
  test(`mayStop never stops the last ready ${role}, nor another while a replacement is not back`, () => {
    const ready = seen(role, 'ready')
    assert.equal(mayStop(ready, [ready]), true)
    for (const readiness of ['failing', 'starting', 'unready'] as const) {
      assert.equal(mayStop(ready, [seen(role, readiness)]), false, readiness)
      assert.equal(mayStop(ready, [ready, seen(role, readiness, FOR_AN_HOUR)]), false, readiness)
      assert.equal(mayStop(ready, [ready, seen(role, readiness)]), true, 'it was broken before the reload')
    }
  })

test('mayStop waits briefly for an unready replacement of another role, and without limit for a crashing one', () => {
  const replica = seen('replica', 'ready')
  assert.equal(mayStop(replica, [seen('master', 'unready', { awaitedMs: 1_000 })]), false)
  assert.equal(mayStop(replica, [seen('master', 'unready', FOR_AN_HOUR)]), true)
  assert.equal(mayStop(replica, [seen('master', 'failing', FOR_AN_HOUR)]), false)
})

test('mayStop keeps the old options for a process that crashes while the reload is paused', () => {
  assert.equal(mayStop(seen('replica', 'failing'), [seen('replica', 'failing', FOR_AN_HOUR)]), false)
  assert.equal(mayStop(seen('replica', 'failing'), [seen('replica', 'failing')]), true)
})

test('mayStop lets the next reload replace a replacement that is not back', () => {
  for (const readiness of ['failing', 'starting', 'unready'] as const)
    assert.equal(
      mayStop(seen('replica', readiness, FOR_AN_HOUR), [seen('replica', 'ready')]),
      true,
      readiness,
    )
})

test('mayStop goes on when old and new gateways keep each other unready, but not after one failed probe', () => {
  const replacement = seen('gateway', 'unready', FOR_AN_HOUR)
  assert.equal(mayStop(seen('gateway', 'unready'), [replacement]), true)
  assert.equal(mayStop(seen('gateway', 'unready', { steadyMs: 500 }), [replacement]), false)
  assert.equal(mayStop(seen('gateway', 'unready'), [seen('gateway', 'starting')]), false)
})

test('mayStop never stops the last replica that serves while it copies the state, nor the last complete one', () => {
  const copying = seen('replica', 'incomplete')
  assert.equal(mayStop(copying, [copying]), true)
  assert.equal(mayStop(seen('replica', 'ready'), [copying]), false)
  for (const readiness of ['failing', 'starting', 'unready'] as const) {
    assert.equal(mayStop(copying, [seen('replica', readiness)]), false, readiness)
    assert.equal(mayStop({ ...copying, ...FOR_AN_HOUR }, [seen('replica', readiness)]), false, readiness)
  }
})

test('mayStop pauses at a replacement that crashes, even if it was back or its predecessor was unready', () => {
  const crashing = seen('replica', 'failing', { hasRegressed: true })
  const ready = seen('replica', 'ready')
  assert.equal(mayStop(seen('replica', 'unready'), [crashing]), false)
  assert.equal(mayStop(ready, [crashing, ready]), false)
  assert.equal(mayStop(crashing, [crashing]), true, 'the next reload may be its fix')
})
