import assert from 'node:assert/strict'
import type { HttpResponse } from '#base/io/net/http.ts'
import { test, type TestContext } from 'node:test'
import type { MemberSpec } from '#cluster/control/client/requests.ts'
import { ControlCluster } from '#sim/control/cluster.ts'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { createTransport } from '#sim/net/transport.ts'
import { createSimDisk } from '#sim/storage/disk.ts'
import { startControlMember } from './control.ts'
import { createControlHttp } from './api/http.ts'
import { type MemberSettings, defaultSettings } from './settings.ts'

async function running(t: TestContext, settings: Partial<MemberSettings> = {}) {
  const parts = createSimFixture(t)
  const cluster = new ControlCluster(parts.world, 3, {
    ...defaultSettings,
    electionMs: 150, // the waits below are multiples of it
    snapshotAfterBytes: 1e6,
    ...settings,
  })
  const client = cluster.client(parts.incarnation, { timeoutMs: 3_000 })
  await client.admin({ kind: 'transfer', to: 1 })
  const set = (key: string, value: string | null = '') => client.write([{ key, value }])
  const changeMembers = (...assignments: MemberSpec[]) => client.admin({ kind: 'changeMembers', assignments })
  const process = (id: number) => cluster.machines[id - 1]?.process
  return { ...parts, cluster, client, set, changeMembers, process, clock: parts.incarnation.clock }
}

for (const roundTripMs of [0, 160, 400])
  test(`with the default timers and a round trip of ${roundTripMs} ms, a leader lasts and is soon replaced`, async (t) => {
    const { world, incarnation } = createSimFixture(t)
    const cluster = new ControlCluster(world, 3, defaultSettings)
    const { topology } = cluster.network
    topology.roundTripMs = roundTripMs
    for (const { process } of cluster.machines)
      topology.place(process.name, { name: process.name, zone: process.name })
    const termOf = () => cluster.leader()?.member?.raft.term
    await incarnation.clock.sleep(8_000)
    const term = termOf() ?? assert.fail('no leader')
    topology.loss = 0.05
    await incarnation.clock.sleep(10_000)
    assert.equal(termOf(), term)
    topology.loss = 0
    cluster.leader()?.process.kill('is lost')
    await incarnation.clock.sleep(1_100 + 10 * roundTripMs)
    assert.ok((termOf() ?? 0) > term)
  })

test('discovery does not wait for a stopped member', async (t) => {
  const { cluster, incarnation, process, clock } = await running(t)
  process(2)?.pause()
  const begunMs = clock.nowMs()
  await cluster.client(incarnation).get('k')
  assert.ok(clock.nowMs() - begunMs < 30)
})

test('a client batches its queued writes', async (t) => {
  const { client, set } = await running(t)
  await Promise.all(Array.from({ length: 200 }, (_, i) => set(`${i}`)))
  assert.ok((await client.admin({ kind: 'members' })).commit < 12)
})

test('a stopping leader transfers leadership without an election timeout', async (t) => {
  const { set, process, clock } = await running(t)
  await set('k')
  const begunMs = clock.nowMs()
  process(1)?.stop()
  await set('k')
  assert.ok(clock.nowMs() - begunMs < 75)
})

test('a client survives the replacement of all its seed members, and ids cannot be reused', async (t) => {
  const { cluster, client, set, changeMembers, process } = await running(t)
  await set('k', 'kept')
  for (const id of [1, 2, 3]) {
    await changeMembers(cluster.addMachine(), { id, as: 'removed' })
    process(id)?.kill('is retired')
  }
  assert.equal((await client.get('k'))?.value, 'kept')
  await assert.rejects(changeMembers({ id: 1, as: 'voter', address: 'new:1' }), /used before/)
})

test('membership changes that would lose the quorum are rejected', async (t) => {
  const { client, set, changeMembers, process } = await running(t)
  process(3)?.kill('is down')
  await assert.rejects(changeMembers({ id: 9, as: 'voter', address: 'typo:1' }), /remains a learner/)
  await assert.rejects(changeMembers({ id: 2, as: 'removed' }), /remove dead members first/)
  await assert.rejects(client.admin({ kind: 'transfer', to: 9 }), { code: 'control/members' })
  assert.equal((await set('k')).kind, 'done')
})

test('without a quorum only stale reads are served', async (t) => {
  const { client, set, process, clock } = await running(t)
  await set('k')
  await client.get('k')
  for (const id of [2, 3]) process(id)?.kill('is down')
  await clock.sleep(150)
  for (const read of ['lease', 'linearizable', 'follower', { staleMs: 100 }] as const)
    await assert.rejects(client.get('k', read), { code: 'control/unavailable' })
  for (const read of ['any', { staleMs: 60_000 }] as const) assert.ok(await client.get('k', read))
})

test('a full store rejects writes that grow it and accepts the others', async (t) => {
  const { set } = await running(t, { sizeBytesMax: 200 })
  await set('a', 'x'.repeat(100))
  await assert.rejects(set('b'), { code: 'control/full' })
  await set('a', 'y'.repeat(100))
  await set('a', null)
  await set('b')
})

test('an oversized list and a watch that is too far behind are rejected', async (t) => {
  const { client, set } = await running(t, { sizeBytesMax: 1e7 })
  for (let i = 0; i < 36; i++) await set(`${i}`, 'x'.repeat(60_000))
  await assert.rejects(client.list('', 'follower'), { code: 'control/too-many' })
  await assert.rejects(client.watch('', 0, t.signal)[Symbol.asyncIterator]().next(), {
    code: 'control/too-old',
  })
})

test('HTTP rejects a wrong token and overload, and a data directory rejects another id', async (t) => {
  const { cluster, incarnation, newDisk } = await running(t)
  const deps = {
    ...newDisk(),
    transport: createTransport(incarnation, cluster.network),
    isShortOfMemory: () => false,
    afterPoll: setImmediate,
  }
  const settings = { ...(cluster.leader()?.member?.settings as MemberSettings), id: 8, listen: '127.0.0.1:8' }
  const { driver, close } = await startControlMember(settings, deps)
  const { gate } = createControlHttp(driver, { onRequestBytes() {}, token: 'word', metrics: () => '' })
  const head = (headers = {}) => ({
    method: 'POST',
    target: '/set',
    remote: '',
    headers: { authorization: 'Bearer word', 'content-length': '1000000', ...headers },
  })
  for (const headers of [{ authorization: 'Bearer ward' }, { authorization: undefined }])
    assert.equal((gate.enter(head(headers)) as HttpResponse).status, 401)
  assert.equal(Array.from({ length: 20 }, () => gate.enter(head()) as HttpResponse).at(-1)?.status, 503)
  gate.left(head())
  assert.equal(gate.enter(head()), undefined)
  await close()
  await assert.rejects(startControlMember({ ...settings, id: 9 }, deps), /belongs to member 8/)
})

test('a recreated store rejects the sessions, leases and revisions of the previous one', async (t) => {
  const { cluster, client, set, incarnation } = await running(t)
  const lease = await client.grant(60_000)
  await Promise.all(Array.from({ length: 30 }, () => set('old')))
  for (const { process } of cluster.machines) process.kill('is wiped')
  for (const machine of cluster.machines)
    Object.assign(machine, { disk: createSimDisk(incarnation.random) }).process.start()
  const newer = cluster.client(incarnation, { timeoutMs: 3_000 })
  await newer.grant(60_000)
  await assert.rejects(client.get('old'), { code: 'control/store-mismatch' })
  await assert.rejects(newer.watch('', 99, t.signal)[Symbol.asyncIterator]().next(), {
    code: 'control/store-mismatch',
  })
  await client.admin({ kind: 'transfer', to: 1 }) // after a redirect the outcome would be unknown
  assert.equal(await client.renew(lease.id), false)
})

test('discovery finds the quorum even if a removed member responds first', async (t) => {
  const { cluster, changeMembers, process, incarnation, clock } = await running(t)
  await changeMembers(cluster.addMachine())
  await changeMembers({ id: 4, as: 'removed' })
  process(1)?.kill('is down')
  await clock.sleep(1_000)
  assert.equal(cluster.machines[3]?.member?.raft.leader, 0)
  for (const id of [2, 3]) process(id)?.pause()
  incarnation.after(40, () => [2, 3].forEach((id) => process(id)?.resume()))
  assert.ok([2, 3].includes((await cluster.client(incarnation).admin({ kind: 'members' })).leader))
})

test('a leader with a hung disk transfers leadership', async (t) => {
  const { cluster, set } = await running(t)
  Object.assign(cluster.leader()?.disk.faults ?? {}, { opMs: { min: 20_000, max: 20_000 } })
  assert.equal((await set('k')).kind, 'done')
})

test('deletions shrink the snapshot without further writes', async (t) => {
  const { cluster, client, set, clock } = await running(t)
  for (const key of 'ab') await set(key, 'x'.repeat(60_000))
  await client.admin({ kind: 'snapshot' })
  for (const key of 'ab') await set(key, null)
  await clock.sleep(100)
  assert.ok(cluster.leader()?.member?.dataDir.snapshots.manifest.files.every(({ bytes }) => bytes < 1_000))
})

test("a second process with a member's id cannot lock that member out, even if it connects first", async (t) => {
  const { world, incarnation, newDisk } = createSimFixture(t)
  const cluster = new ControlCluster(world, 3)
  const real = cluster.machines[0]?.process
  real?.kill('starts late')
  await incarnation.clock.sleep(100)
  const settings = {
    ...(cluster.machines[1]?.member?.settings as MemberSettings),
    id: 1,
    listen: '127.0.0.1:9',
  }
  const transport = createTransport(incarnation, cluster.network)
  const deps = { ...newDisk(), transport, isShortOfMemory: () => false, afterPoll: queueMicrotask }
  const double = await startControlMember(settings, deps)
  await incarnation.clock.sleep(1_000)
  real?.start()
  await cluster.client(incarnation, { timeoutMs: 3_000 }).admin({ kind: 'transfer', to: 1 })
  assert.equal(real?.incarnations(), 2)
  assert.equal(double.driver.member.raft.log.lastIndex, 1)
})

test('a member that restarts with an empty data directory is rejected before it votes', async (t) => {
  const { cluster, set, incarnation, newDisk, process } = await running(t)
  await set('k')
  const settings = cluster.machines[2]?.member?.settings as MemberSettings
  for (const id of [1, 3]) process(id)?.kill('is down')
  const transport = createTransport(incarnation, cluster.network)
  const deps = { ...newDisk(), transport, isShortOfMemory: () => false, afterPoll: queueMicrotask }
  const wiped = await startControlMember(settings, deps)
  await assert.rejects(wiped.failed, { code: 'control/data-lost' })
  assert.notEqual(cluster.machines[1]?.member?.raft.role.kind, 'leader')
})

test("peers record the journal of a member that reuses a dead member's address", async (t) => {
  const { cluster, changeMembers, incarnation, newDisk, process, clock } = await running(t)
  const settings = { ...(cluster.machines[2]?.member?.settings as MemberSettings), id: 4 }
  process(3)?.kill('is lost')
  const transport = createTransport(incarnation, cluster.network)
  const deps = { ...newDisk(), transport, isShortOfMemory: () => false, afterPoll: queueMicrotask }
  const { driver } = await startControlMember(settings, deps)
  await clock.sleep(2_000)
  await changeMembers({ id: 3, as: 'removed' })
  await changeMembers({ id: 4, as: 'voter', address: String(settings.listen) })
  await clock.sleep(2_000)
  for (const { member } of cluster.machines.slice(0, 2))
    assert.equal(member?.dataDir.identity.journals[4], driver.member.dataDir.journal.log.identity())
})

for (const slow of [[2], [2, 3]])
  test(`a leader is elected although fsync takes a second on ${slow.length} of the two survivors`, async (t) => {
    const { cluster, incarnation, set, process } = await running(t)
    await set('k')
    for (const id of slow)
      Object.assign(cluster.machines[id - 1]?.disk.faults ?? {}, { opMs: { min: 500, max: 500 } })
    process(1)?.kill('is down')
    const longTimeoutClient = cluster.client(incarnation, { timeoutMs: 30_000 })
    assert.ok(await longTimeoutClient.get('k'))
  })

test('a survivor that restarts without a quorum still serves the last write', async (t) => {
  const { cluster, incarnation, set, process, clock } = await running(t)
  await set('k', 'last')
  await clock.sleep(300)
  const journal = cluster.leader()?.member?.dataDir.journal.log
  const idle = journal?.bounds()
  await clock.sleep(1_000)
  assert.deepEqual(journal?.bounds(), idle)
  for (const id of [1, 2, 3]) process(id)?.kill('is down')
  for (const id of [1, 2, 3]) {
    process(id)?.start()
    await clock.sleep(100)
    assert.equal((await cluster.client(incarnation).get('k', 'any'))?.value, 'last')
    process(id)?.kill('is down')
  }
})

test("a lease renewal does not queue behind its client's writes", async (t) => {
  const { client, set } = await running(t)
  const lease = await client.grant(60_000)
  let written = 0
  const writes = Array.from({ length: 640 }, () => set('k').then(() => written++))
  assert.equal(await client.renew(lease.id), true)
  assert.ok(written < 320)
  await Promise.all(writes)
})

test('a watch falls back to the leader if the followers no longer have its changes', async (t) => {
  const { cluster, incarnation, set, process, clock } = await running(t, { snapshotAfterBytes: 1 })
  await set('k', 'first')
  await set('k', 'second')
  for (const id of [2, 3]) {
    await clock.sleep(500)
    process(id)?.kill('restarts')
    process(id)?.start()
  }
  await clock.sleep(500)
  const { value } = await cluster.client(incarnation).watch('k', 0, t.signal)[Symbol.asyncIterator]().next()
  assert.equal(value?.length, 2)
})

test('a member rewrites a snapshot that a new member finds damaged, and keeps running', async (t) => {
  const { world, incarnation } = createSimFixture(t)
  const cluster = new ControlCluster(world, 1, { snapshotAfterBytes: 1e6 })
  const client = cluster.client(incarnation, { timeoutMs: 10_000 })
  await client.write([{ key: 'k', value: 'kept' }])
  await client.admin({ kind: 'snapshot' })
  const { disk, member, process } = cluster.leader() ?? assert.fail()
  const { name } = member?.dataDir.snapshots.manifest.files[0] ?? assert.fail()
  await disk.open(incarnation).replace(name, Uint8Array.of(0))
  await client.admin({ kind: 'changeMembers', assignments: [cluster.addMachine()] })
  assert.equal(cluster.machines[1]?.member?.store.get('k')?.value, 'kept')
  assert.equal(process.incarnations(), 1)
})
