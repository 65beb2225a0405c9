import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { installCommittedWasm } from '#cli/shared/wasm.ts'
import type { Runtime } from '#cli/shared/runtime.ts'
import { openDirectory } from '#cli/shared/members.ts'
import { silent } from '#io/logger.ts'
import { createProcessMeter } from '#telemetry/node/process-meter.ts'
import { openScope } from '#lib/scope.ts'
import { createTestCluster } from '#gossip/testing/test-cluster.ts'
import { SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { followDirectory } from './gateway.ts'
import { type Join, prepareJoin } from './join.ts'
import { createMasterMember } from './master.ts'
import { joinAsReplica } from './replica.ts'

installCommittedWasm()

/**
 * Starts a master and its feed host on one machine and a replica with the full state on a second. The process
 * under test is on a third.
 */
async function cluster(folder: { dataPath?: string } = {}) {
  const { clock, network, random, start } = createTestCluster()
  const at = (listen: string) => ({ listen, contacts: ['a:1'], secret: 'a secret of this test' })
  const feed = { address: '127.0.0.1:8650', chainId: 7 }
  const { member: host } = await start(0, {
    ...at('a:1'),
    record: { name: 'feed', role: 'feed host', link: 'a:8650' },
  })
  const master = await start(1, {
    ...at('a:2'),
    record: { name: 'm1', role: 'master', link: 'a:8641', cluster: 'ours', feed },
  })
  const { member } = await start(2, {
    ...at('b:1'),
    record: { name: 'r1', role: 'replica', link: 'b:8556', state: 'full' },
  })
  await clock.advance(2_000)
  const scope = openScope('test')
  const runtime = {
    clock,
    random,
    scope,
    transport: network,
    log: silent,
    meter: createProcessMeter({ clock, log: silent, scope }),
    secret: at('').secret,
  } as unknown as Runtime
  const joiner = prepareJoin({ join: ['a:1'], gossipListen: 'c:1', ...folder }, runtime) as Join
  return {
    clock,
    network,
    start,
    runtime,
    joiner,
    host,
    master,
    member,
    [Symbol.asyncDispose]: () => scope.close(),
  }
}

type Fixture = Awaited<ReturnType<typeof cluster>>

function cutAll({ network }: Fixture): void {
  for (const address of ['a:1', 'a:2', 'b:1']) network.cut(address)
}

async function replicaIn(fixture: Fixture, options: object, withinMs: number) {
  const given = {
    id: 'r2',
    link: '0.0.0.0:8556',
    masters: [],
    stateFrom: [],
    history: '0',
    serve: 'eager',
    snapshots: [],
    join: ['a:1'],
    horizon: { kind: 'blocks' },
    dataPath: join(tmpdir(), 'drover-absent'),
    ...options,
  }
  const sharedStatus = new SharedArrayBuffer(SHARED_STATUS_BYTES)
  const [joined] = await Promise.all([
    joinAsReplica(given as never, { join: fixture.joiner, sharedStatus }, fixture.runtime),
    fixture.clock.advance(withinMs),
  ])
  return joined
}

async function replicaWith(options: object) {
  await using fixture = await cluster()
  const joined = await replicaIn(fixture, options, 1_000)
  assert.equal(fixture.member.membership.table.rows.get('c:1')?.record.link, 'c:8556')
  return [joined.options.feed, joined.found().masters, joined.found().state?.servers]
}

test('joinAsReplica discovers a reachable feed, masters and state servers, unless options override them', async () => {
  assert.deepEqual(await replicaWith({}), ['a:8650', ['a:8641'], ['b:8556']])
  assert.deepEqual(await replicaWith({ feed: 'x:1', stateFrom: ['x:2'] }), ['x:1', ['a:8641'], undefined])
  assert.deepEqual(await replicaWith({ masters: ['x:3'], skipStateSync: true }), [
    'a:8650',
    ['x:3'],
    undefined,
  ])
})

test('joinAsReplica discovers snapshots unless an option selects the source of the state', async () => {
  const snapshotServersWith = async (options: object, block?: number) => {
    await using fixture = await cluster()
    if (block !== undefined) fixture.member.announce({ snapshots: [{ generation: 1, block }] })
    return (await replicaIn(fixture, options, 1_000)).found().snapshots
  }
  const withGenesis = { feed: 'x:1', genesisPath: import.meta.filename }
  assert.deepEqual([await snapshotServersWith({}), await snapshotServersWith(withGenesis)], [[], undefined])
  for (const open of [{}, withGenesis, { snapshots: ['s3://b', 'gossip'], skipStateSync: true }])
    assert.deepEqual(await snapshotServersWith(open, 9), ['b:8556'])
  for (const decided of [
    { snapshots: ['s3://b'] },
    { stateFrom: ['x:2'] },
    { horizon: { kind: 'all' } },
    { serve: 'index' },
  ])
    assert.equal(await snapshotServersWith(decided, 9), undefined)
})

test('joinAsReplica with --block-history waits for a master beyond the discovery timeout', async () => {
  await using fixture = await cluster()
  cutAll(fixture)
  fixture.clock.after(12_000, () => fixture.network.heal('a:1'))
  const { options } = await replicaIn(fixture, { feed: 'x:1', history: 'all' }, 15_000)
  assert.deepEqual(options.masters, ['a:8641'])
})

test('a gateway discovers only the roles that its options do not list', async () => {
  await using fixture = await cluster()
  const deps = { ...fixture.runtime, found: followDirectory(fixture.member, () => undefined) }
  const { directory } = openDirectory(
    { replicas: ['x:1'], masters: [], membersPath: undefined },
    deps,
    deps.scope,
  )
  const seen: string[] = []
  for (const role of ['replica', 'master'] as const) directory.watch(role, (links) => seen.push(...links))
  assert.deepEqual(seen, ['x:1', 'a:8641'])
})

test('followDirectory keeps a member that gossip has forgotten while its link is up', async () => {
  await using fixture = await cluster()
  let client = 'serving'
  let listed: readonly string[] = []
  const status = () => ({ masters: [{ address: 'a:8641', client, clientSeconds: 900 }] }) as never
  followDirectory(fixture.member, status).watch('master', (links) => (listed = links))
  cutAll(fixture)
  fixture.member.membership.table.forget('a:2')
  await fixture.clock.advance(2_000)
  assert.deepEqual(listed, ['a:8641'])
  client = 'unlinked'
  await fixture.clock.advance(2_000)
  assert.deepEqual(listed, [])
})

test('followDirectory drops the old address of a restarted member once its link is down', async () => {
  await using fixture = await cluster()
  let client = 'connected'
  let listed: readonly string[] = []
  const status = () => ({ masters: [{ address: 'a:8641', client, clientSeconds: 1 }] }) as never
  followDirectory(fixture.member, status).watch('master', (links) => (listed = links))
  const record = { name: 'm1', role: 'master', link: 'd:8641' }
  fixture.master.member.links.close()
  const { member } = await fixture.start(3, {
    listen: 'd:1',
    contacts: ['a:1'],
    secret: fixture.runtime.secret,
    record,
  })
  await fixture.clock.advance(1_000)
  for (const voter of [member, fixture.member, fixture.host]) voter.failureDetector.vote('a:2')
  await fixture.clock.advance(1_000)
  assert.deepEqual(listed, ['d:8641', 'a:8641'])
  client = 'unlinked'
  await fixture.clock.advance(1_200)
  assert.deepEqual(listed, ['d:8641'])
})

test('a member that restarts alone restores the cluster, peers, feed and state servers from its cache', async (t) => {
  const dataPath = mkdtempSync(join(tmpdir(), 'drover-notes-'))
  t.after(() => rmSync(dataPath, { recursive: true }))
  const masterIn = ({ joiner, runtime }: Fixture) =>
    createMasterMember({ id: 'm2', feed: 'a:8650' } as never, joiner, runtime)
  {
    await using fixture = await cluster({ dataPath })
    const statusSource = { now: () => ({}), joined: Promise.resolve({ chainId: 7n }) }
    await masterIn(fixture).run(statusSource as never, fixture.runtime.scope.signal)
    await fixture.clock.advance(2_000)
  }
  {
    await using fixture = await cluster({ dataPath })
    await replicaIn(fixture, {}, 2_000)
  }
  await using fixture = await cluster({ dataPath })
  cutAll(fixture)
  assert.deepEqual(await masterIn(fixture).findStateServers(), ['b:8556'])
  const { feed, masters } = (await replicaIn(fixture, {}, 11_000)).options
  assert.deepEqual([feed, masters, fixture.joiner.cache.previous.cluster], ['a:8650', ['a:8641'], 'ours'])
  fixture.network.heal('b:1')
  await fixture.clock.advance(30_000)
  assert.ok(fixture.member.membership.table.rows.has('c:1'))
})

test('prepareJoin rejects addresses that other members cannot dial', () => {
  const cases = [
    [{ join: ['10.0.0.1:8600'], gossipListen: undefined }, /add --gossip-listen/],
    [{ join: ['http://127.0.0.1:8545'], gossipListen: undefined }, /--join: members cannot dial/],
    [{ join: [], gossipListen: '0.0.0.0:8600' }, /--gossip-listen: members cannot dial/],
    [{ join: [], gossipListen: '10.0.0.1:8600' }, /secret/],
  ] as const
  for (const [options, message] of cases) assert.throws(() => prepareJoin(options, {} as Runtime), message)
})
