import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { openDirectory } from '#service/runtime/members.ts'
import { silent } from '#base/io/logger.ts'
import { createProcessMeter } from '#base/telemetry/node/process-meter.ts'
import { openScope } from '#base/lib/scope.ts'
import { createTestCluster } from '#cluster/gossip/testing/test-cluster.ts'
import { StateElection } from '#cluster/gossip/tasks/state-election.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { followDirectory, warnOfOtherGateways } from './gateway.ts'
import { openPort } from '#cluster/net/listen.ts'
import { bypassOwnAddress, parseAdvertise } from '#service/runtime/ports/addresses.ts'
import { expandContact, prepareJoin } from './join.ts'
import { createMasterMember } from './master.ts'
import { joinAsReplica } from './replica.ts'

installPrebuiltWasm()

/**
 * Starts a master and its feed host on one machine and a replica with the full state on a second. The process
 * under test is on a third.
 */
async function cluster(folder: { dataPath?: string } = {}) {
  const { clock, network, random, start, forward } = createTestCluster()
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
  const joiner = prepareJoin({ join: ['a:1'], listen: 'c:1', ...folder }, runtime)
  const port = await openPort(
    { listen: 'c:1', kind: 'link', name: 'c', services: [] },
    { ...runtime, logger: silent },
  )
  return {
    clock,
    network,
    start,
    forward,
    runtime,
    joiner,
    port: { ...port, localAddress: port.address, reportParts: [], divert() {} },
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
    masters: [],
    stateFrom: [],
    stateMode: 'from-replicas',
    stateSyncEnodes: [],
    history: '0',
    serve: 'all',
    snapshots: [],
    join: ['a:1'],
    horizon: { kind: 'blocks' },
    dataPath: join(tmpdir(), 'drover-absent'),
    ...options,
  }
  const sharedStatus = new SharedArrayBuffer(SHARED_STATUS_BYTES)
  const [joined] = await Promise.all([
    joinAsReplica(
      given as never,
      { join: fixture.joiner, port: fixture.port, sharedStatus },
      fixture.runtime,
    ),
    fixture.clock.advance(withinMs),
  ])
  return { ...joined, status: createSharedStatus(sharedStatus) }
}

async function replicaWith(options: object) {
  await using fixture = await cluster()
  const joined = await replicaIn(fixture, options, 1_000)
  assert.equal(fixture.member.membership.table.rows.get('c:1')?.record.link, 'c:1')
  return [joined.options.feed, joined.found?.().masters, joined.found?.().state?.servers]
}

test('joinAsReplica discovers a reachable feed, masters and state servers, unless options override them', async () => {
  assert.deepEqual(await replicaWith({}), ['a:8650', ['a:8641'], ['b:8556']])
  assert.deepEqual(await replicaWith({ feed: 'x:1', stateFrom: ['x:2'] }), ['x:1', ['a:8641'], undefined])
  assert.deepEqual(await replicaWith({ masters: ['x:3'], stateMode: 'on-demand' }), [
    'a:8650',
    ['x:3'],
    undefined,
  ])
})

test('joinAsReplica discovers snapshots unless an option selects the source of the state', async () => {
  const snapshotServersWith = async (options: object, block?: number) => {
    await using fixture = await cluster()
    if (block !== undefined) fixture.member.announce({ snapshots: [{ generation: 1, block }] })
    return (await replicaIn(fixture, options, 1_000)).found?.().snapshots
  }
  const withGenesis = { feed: 'x:1', genesisPath: import.meta.filename }
  assert.deepEqual([await snapshotServersWith({}), await snapshotServersWith(withGenesis)], [[], undefined])
  for (const open of [
    {},
    withGenesis,
    { horizon: { kind: 'all' } },
    { snapshots: ['s3://b'] },
    { snapshots: ['s3://b', 'gossip'], stateMode: 'from-node' },
  ])
    assert.deepEqual(await snapshotServersWith(open, 9), ['b:8556'])
  for (const decided of [
    { stateFrom: ['x:2'] },
    { serve: 'index' },
    { snapshots: ['gossip'], stateMode: 'on-demand' },
  ])
    assert.equal(await snapshotServersWith(decided, 9), undefined)
})

test('joinAsReplica waits for a master beyond the discovery timeout, if it needs one for blocks or state', async () => {
  for (const needy of [
    { history: 'all' },
    { stateMode: 'on-demand' },
    { stateMode: 'sync', stateSyncEnodes: ['enode://key@x:30303'] },
  ]) {
    await using fixture = await cluster()
    cutAll(fixture)
    fixture.clock.after(12_000, () => fixture.network.heal('a:1'))
    const { options } = await replicaIn(fixture, { feed: 'x:1', ...needy }, 20_000)
    assert.deepEqual(options.masters, ['a:8641'])
  }
})

test('a replica awaits the full state only while a complete replica is alive', async () => {
  await using fixture = await cluster()
  const { status } = await replicaIn(fixture, {}, 5_000)
  for (const isComplete of [undefined, true, undefined] as const) {
    fixture.member.announce({ isComplete })
    await fixture.clock.advance(3_000)
    assert.equal(status.awaitsState(), isComplete === true)
  }
})

test('of replicas with --state sync, one downloads from the node, and another takes over when it is lost or stalls', async () => {
  const { clock, startMany } = createTestCluster()
  const [first, ...others] = await startMany(4)
  const downloading = new Set<string>()
  let progress = 0
  const elect = ({ member, address }: typeof first): void => {
    const election = new StateElection()
    member.watch(() => {
      election.update(member.membership, { progress }, clock.nowMs())
      member.announce({ state: election.isFollowing ? undefined : 'syncing' })
      downloading[election.isFollowing ? 'delete' : 'add'](address)
    })
  }
  const after = async (ms: number): Promise<string[]> => {
    await clock.advance(ms)
    return [...downloading].sort()
  }
  others.forEach(elect)
  assert.deepEqual(await after(4_000), ['unix:m1'])
  elect(first)
  assert.deepEqual(await after(3_000), ['unix:m1'], 'a newcomer with a lower address does not start over')
  await others[0].stop()
  downloading.delete('unix:m1')
  progress = 0.5
  const [successor, ...more] = await after(6_000)
  assert.deepEqual([typeof successor, more], ['string', []])
  assert.equal((await after(92_000)).length, 3, 'without progress, each turns to the node')
})

test("the state election prefers a replica that can read reth's database, and then the one whose copy is further", async () => {
  const { clock, startMany } = createTestCluster()
  const replicas = await startMany(3)
  const permilles: (number | undefined)[] = []
  const isDownloading: boolean[] = []
  for (const [i, { member }] of replicas.entries()) {
    const election = new StateElection()
    member.watch(() => {
      election.update(member.membership, { progress: 0, rethPermille: permilles[i] }, clock.nowMs())
      isDownloading[i] = !election.isFollowing
      member.announce({
        state: isDownloading[i] ? 'syncing' : undefined,
        rethPermille: isDownloading[i] ? permilles[i] : undefined,
      })
    })
  }
  const downloadsAfter = async (ms: number, ...next: typeof permilles): Promise<number[]> => {
    permilles.splice(0, 3, ...next)
    await clock.advance(ms)
    return isDownloading.flatMap((is, i) => (is ? i : []))
  }
  assert.deepEqual(await downloadsAfter(4_000), [0])
  assert.deepEqual(await downloadsAfter(4_000, undefined, undefined, 0), [2])
  assert.deepEqual(await downloadsAfter(300_000, undefined, 0, 1), [2], 'followers wait for the whole copy')
  assert.deepEqual(
    await downloadsAfter(4_000, undefined, 500, 2),
    [1],
    'a restarted replica resumes its copy',
  )
  assert.deepEqual(await downloadsAfter(4_000, undefined, undefined, 2), [2], 'one that fails is replaced')
})

test('a gateway discovers only the roles that its options do not list', async () => {
  await using fixture = await cluster()
  const directory = openDirectory(
    { replicas: ['x:1'], masters: [] },
    followDirectory(fixture.member, () => undefined),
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
    createMasterMember({ id: 'm2', feed: 'a:8650', join: ['a:1'] } as never, joiner, runtime)
  {
    await using fixture = await cluster({ dataPath })
    const statusSource = { now: () => ({}), joined: Promise.resolve({ chainId: 7n, cluster: 'ours' }) }
    await masterIn(fixture).run(fixture.port, statusSource as never, fixture.runtime.scope.signal)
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
    [{ join: ['10.0.0.1:8641'], listen: '127.0.0.1:8556' }, /set --listen to 0.0.0.0/],
    [{ join: ['http://127.0.0.1:8545'], listen: '127.0.0.1:8556' }, /--join: members cannot dial/],
    [{ join: ['0.0.0.0:8641'], listen: '0.0.0.0:8556' }, /--join: members cannot dial/],
  ] as const
  for (const [options, message] of cases) assert.throws(() => prepareJoin(options, {} as Runtime), message)
})

test("a master announces the feed host's own address in place of one that may work only for the master", async () => {
  await using fixture = await cluster()
  const { clock, runtime } = fixture
  await fixture.forward('container:8650', 'a:1')
  const master = createMasterMember(
    { id: 'm2', feed: 'container:8650', join: ['a:1'] } as never,
    fixture.joiner,
    runtime,
  )
  const statusSource = { now: () => ({}), joined: Promise.resolve({ chainId: 7n, cluster: 'ours' }) }
  await Promise.all([
    master.run(fixture.port, statusSource as never, runtime.scope.signal),
    clock.advance(4_000),
  ])
  assert.equal(fixture.member.membership.table.rows.get('c:1')?.record.feed?.address, 'a:1')
})

test('a master that waits for its feed is a member, and offers a link only to the cluster of that feed', async () => {
  for (const [name, link] of [
    ['ours', 'c:1'],
    ['another', undefined],
  ]) {
    await using fixture = await cluster()
    const { clock, runtime, joiner, port, member } = fixture
    const seen = () => {
      const { role, link, isStarting } = member.membership.table.rows.get('c:1')?.record ?? {}
      return [role, link, isStarting]
    }
    const joined = Promise.withResolvers<object>()
    const master = createMasterMember({ id: 'm2', feed: 'a:1', join: ['a:1'] } as never, joiner, runtime)
    const statusSource = { now: () => undefined, joined: joined.promise }
    const running = master.run(port, statusSource as never, runtime.scope.signal)
    await clock.advance(6_000)
    assert.deepEqual(seen(), ['master', undefined, true])

    joined.resolve({ chainId: 7n, cluster: name })
    await Promise.all([running, clock.advance(6_000)])
    assert.deepEqual(seen(), ['master', link, link === undefined || undefined])
  }
})

test('expandContact lists the addresses of one family if a name has several', async () => {
  const expand = (...all: string[]) =>
    expandContact('members:8610', async () =>
      all.map((address) => ({ address, family: address.includes(':') ? 6 : 4 })),
    )
  assert.deepEqual(await expand('10.0.0.1', 'fd00::1', '10.0.0.2'), ['10.0.0.1:8610', '10.0.0.2:8610'])
  assert.deepEqual(await expand('fd00::1', 'fd00::2'), ['[fd00::1]:8610', '[fd00::2]:8610'])
  assert.deepEqual(await expand('10.0.0.1', 'fd00::1'), ['members:8610'])
  assert.deepEqual(await expandContact('members:8610', () => Promise.reject(new Error('ENOTFOUND'))), [
    'members:8610',
  ])
})

test('--advertise takes a host with an optional port, and a process dials that address of its own locally', () => {
  for (const [listen, advertise, advertised, local] of [
    ['0.0.0.0:8610', 'node1', 'node1:8610', '127.0.0.1:8610'],
    ['0.0.0.0:8610', '10.0.0.3:18610', '10.0.0.3:18610', '127.0.0.1:8610'],
    ['[::]:8610', 'fd00::1', '[fd00::1]:8610', '[::1]:8610'],
    ['172.17.0.2:8610', '[fd00::1]:1', '[fd00::1]:1', '172.17.0.2:8610'],
  ] as const) {
    assert.equal(parseAdvertise({ listen, advertise })?.(listen), advertised)
    const dialled = [advertised, `${advertised}#2`, 'other:8610'].map(bypassOwnAddress({ listen, advertise }))
    assert.deepEqual(dialled, [local, `${local}#2`, 'other:8610'])
  }
  for (const advertise of [
    '0.0.0.0',
    '[::]:1',
    '::',
    'http://a:1',
    'a:0',
    'a:65536',
    '8556',
    ':8556',
    'unix:/a',
    'a b',
  ])
    assert.throws(() => parseAdvertise({ listen: '0.0.0.0:1', advertise }), {
      code: 'options/invalid',
      message: /^--advertise/,
    })
})

test('a gateway without a control store warns once when gossip finds another', async () => {
  await using fixture = await cluster()
  const { clock, start } = fixture
  const startGateway = (index: number, name: string) =>
    start(index, {
      listen: `${name}:1`,
      contacts: ['a:1'],
      secret: 'a secret of this test',
      record: { name, role: 'gateway' },
    })
  const warnings: unknown[] = []
  const { member } = await startGateway(3, 'g1')
  warnOfOtherGateways(member, 'g1', { ...silent, warn: (_, fields) => void warnings.push(fields?.['other']) })
  await clock.advance(2_000)
  assert.deepEqual(warnings, [])
  for (const [i, name] of ['g2', 'g3'].entries()) {
    await startGateway(4 + i, name)
    await clock.advance(2_000)
  }
  assert.deepEqual(warnings, ['g2'])
})
