import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { openPort } from '#cluster/net/listen.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import type { Frame } from '#cluster/gossip/codec/frames.ts'
import { aggregate, holders, snapshotHolders } from './membership/query-results.ts'
import { directoryOf, snapshotServers, stateServers } from './membership/discovery.ts'
import { trending, trendOf } from './membership/trending.ts'
import { Links } from './net/links.ts'
import { createTestCluster, type TestMember } from './testing/test-cluster.ts'
import { fuzzMember } from './testing/fuzz.ts'
import { inspectGossip } from './inspect.ts'
import { fetchGenesis, genesisHashOf } from '#cluster/gossip/tasks/genesis.ts'
import { holdStateSlot } from '#cluster/gossip/tasks/state-slot.ts'
import { GOSSIP_VERSIONS } from '#cluster/net/versions.ts'
import { sized } from '#test/support/size.ts'
import { IDLE_TICK_VERSION } from './limits.ts'

installPrebuiltWasm()

/** Returns the distinct health values that the observers report for the targets. */
function verdicts(observers: readonly TestMember[], targets: readonly TestMember[]): string {
  const all = observers.flatMap(({ member }) =>
    targets.map(
      ({ address }) =>
        member.membership.members().find(({ owner }) => owner === address)?.health ?? 'unknown',
    ),
  )
  return [...new Set(all)].join()
}

const neighboursOf = ({ member }: TestMember): readonly string[] => member.taskDeps.gossip.node.peers.active

/** Creates a scripted peer that knows the secret and sends only what the test specifies. */
function createScriptedPeer({ clock, network, random }: ReturnType<typeof createTestCluster>) {
  const lost: string[] = []
  const deps = {
    transport: network,
    clock,
    random,
    onFrame: () => {},
    onLost: (peer: string) => lost.push(peer),
  }
  return { lost, links: new Links({ name: 'unix:puppet', secret: undefined }, deps) }
}

test('two members that dial each other simultaneously keep one connection', async () => {
  const { clock, start } = createTestCluster()
  const both = [await start(0, { contacts: ['unix:m1'] }), await start(1)]
  const counts = () => both.map(({ member }) => member.links.count)
  await clock.advance(500)
  assert.deepEqual(counts(), [2, 2])
  await clock.advance(4_000)
  assert.deepEqual(counts(), [1, 1])
  assert.deepEqual(both.map(neighboursOf), [['unix:m1'], ['unix:m0']])
})

test('an unresponsive neighbour is dropped within a second, and a malformed frame closes its connection', async () => {
  const cluster = createTestCluster()
  const host = await cluster.start(0)
  const { links, lost } = createScriptedPeer(cluster)
  for (const kind of ['join', 'keepAlive'] as const) links.send(host.address, { kind })
  await cluster.clock.advance(500)
  assert.deepEqual(neighboursOf(host), ['unix:puppet'])
  await cluster.clock.advance(400)
  assert.deepEqual(neighboursOf(host), [])
  links.send(host.address, { kind: 'shuffle' } as Frame)
  await cluster.clock.advance(100)
  assert.equal(lost.length, 2)
})

test('a peer that does not read stops receiving frames and is disconnected', () => {
  const { links, lost } = createScriptedPeer(createTestCluster())
  let queued = 0
  const clogged = {
    send: () => (queued += 1 << 20),
    queuedBytes: () => queued,
    roundTrip: new RoundTrip(),
    isSilent: () => false,
    silentMs: () => 0,
    onLost() {},
    onMessage() {},
    close() {},
  }
  links.add(
    { ...clogged, peer: '', drained: async () => {}, roundTrip: new RoundTrip() },
    { name: 'unix:slow', version: 2 },
    'accepted',
  )
  for (let i = 0; i < 100; i++) links.send('unix:slow', { kind: 'keepAlive' })
  links.tick()
  assert.deepEqual([queued, lost, links.count], [9 << 20, ['unix:slow'], 0])
})

test('partitioned members are marked failing within three seconds, and both sides merge when the partition heals', async () => {
  const { clock, startMany, partition } = createTestCluster()
  const all = await startMany(18)
  assert.equal(verdicts(all, all), 'alive')
  const few = all.slice(0, 6)
  const many = all.slice(6)
  partition(few)
  await clock.advance(3_000)
  assert.deepEqual([verdicts(many, few), verdicts(many, many)], ['failing', 'alive'])
  partition([])
  await clock.advance(20_000)
  assert.equal(verdicts(all, all), 'alive')
})

test('three failure votes mark a member failing until it reports again, one does not, and the directory keeps it throughout', async () => {
  const { clock, startMany } = createTestCluster()
  const [target, ...others] = await startMany(4)
  for (let i = 0; i < 5; i++) {
    others[0].member.failureDetector.vote(target.address)
    await clock.advance(400)
  }
  assert.equal(verdicts(others, [target]), 'alive')
  for (const { member } of others.slice(0, 3)) member.failureDetector.vote(target.address)
  await clock.advance(1_000)
  assert.equal(verdicts(others, [target]), 'failing')
  assert.ok(directoryOf(others[0].member.membership).replica.includes('unix:link0'))
  await clock.advance(12_000)
  assert.equal(verdicts(others, [target]), 'alive')
})

test('voided votes stay void when later facts from the voters arrive with a delay', async () => {
  const { clock, startMany } = createTestCluster()
  const [target, judge, ...voters] = await startMany(5)
  await clock.advance(3_000)
  for (const { member } of voters) member.failureDetector.vote(target.address)
  await clock.advance(1_000)
  assert.equal(verdicts([judge], [target]), 'failing')
  await clock.advance(6_000)
  assert.equal(verdicts([judge], [target]), 'alive')
  // A broadcast carries the uptime at which it was sent, however long it is delayed.
  const updates = voters.map(({ member: { membership } }) =>
    membership.setFact('votes', membership.own.facts.votes?.value ?? []),
  )
  judge.jump(4_000)
  judge.member.membership.merge({ entries: updates })
  assert.equal(verdicts([judge], [target]), 'alive')
})

test('a member that leaves is removed from the directory immediately, and can rejoin with a clock one hour behind', async () => {
  const { clock, startMany, start } = createTestCluster()
  const [first, leaver, third] = await startMany(3)
  leaver.member.leave()
  await clock.advance(100)
  await leaver.stop()
  assert.deepEqual(directoryOf(first.member.membership).replica, ['unix:link0', 'unix:link2'])
  const again = await start(1, {}, -3_600_000)
  await clock.advance(2_000)
  assert.equal(verdicts([first, third], [again]), 'alive')
})

test('a member that was offline for an hour is forgotten, forgets no other member, and catches up with one full sync', async () => {
  const { clock, startMany, partition, start } = createTestCluster()
  const [first, offline, third] = await startMany(3)
  first.member.set('forget-seconds', '60')
  await clock.advance(1_000)
  partition([offline])
  const late = await start(3)
  await clock.advance(70_000)
  assert.equal(verdicts([first, third, late], [offline]), 'unknown')
  offline.jump(3_600_000)
  await clock.advance(2_000)
  assert.equal(directoryOf(offline.member.membership).replica.length, 3)
  const copies = offline.count('full_syncs_total')
  partition([])
  await clock.advance(3_000)
  assert.equal(verdicts([first, offline], [first, offline, third, late]), 'alive')
  assert.equal(offline.count('full_syncs_total'), copies + 1)
})

test('a partition heals after both sides have forgotten each other, even if the contact is down', async () => {
  const { clock, startMany, partition } = createTestCluster()
  const [contact, ...all] = await startMany(5)
  contact.member.set('forget-seconds', '60')
  await clock.advance(500)
  await contact.stop()
  partition(all.slice(2))
  await clock.advance(65_000)
  assert.equal(verdicts(all.slice(2), [all[0]]), 'unknown')
  partition([])
  await clock.advance(10_000)
  assert.equal(verdicts(all, all), 'alive')
})

test('a member refutes a forged leave, and ignores a setting with a timestamp far in the future', async () => {
  const { clock, startMany } = createTestCluster()
  const [judge, victim] = await startMany(3)
  const { own } = victim.member.membership
  judge.member.membership.merge({
    entries: [
      { ...own, upMs: 1e12, facts: { record: { version: 1e12, value: { ...own.record, hasLeft: true } } } },
    ],
    settings: [{ name: 'avoid', value: 'r1', stamp: Number.MAX_SAFE_INTEGER }],
  })
  assert.equal(verdicts([judge], [victim]), 'left')
  await clock.advance(3_000)
  assert.ok(directoryOf(judge.member.membership).replica.includes('unix:link1'))
})

test('a starting replica displaces neither an avoided replica nor its duplicate from the directory', async () => {
  const { clock, startMany, start } = createTestCluster()
  const [judge, real, third] = await startMany(3)
  const listed = () => directoryOf(judge.member.membership).replica.length
  const double = await start(3, { record: { ...real.member.membership.own.record, isStarting: true } })
  await clock.advance(500)
  double.member.leave()
  for (const { member } of [judge, third]) member.failureDetector.vote(real.address)
  await clock.advance(500)
  assert.deepEqual([verdicts([judge], [real]), listed()], ['failing', 3])
  judge.member.announce({ isStarting: true })
  judge.member.set('avoid', 'r1,r2')
  assert.equal(listed(), 3)
})

test('a member of another cluster is rejected, also by a member that learned its cluster name through gossip', async () => {
  const { clock, start } = createTestCluster()
  const host = await start(0)
  await start(1, { record: { name: 'm1', role: 'master', cluster: 'ours' } })
  await clock.advance(1_000)
  const foreign = await start(2, { record: { name: 'm1', role: 'master', cluster: 'theirs' } })
  await clock.advance(2_000)
  assert.match(foreign.member.rejection()?.message ?? '', /unix:m2 belongs to theirs, unix:m0 to ours/)
  assert.equal(foreign.errors.length, 1)
  assert.equal(verdicts([host], [foreign]), 'unknown')
})

test('a gossip setting reaches all members, including later ones, and an invalid value is rejected', async () => {
  const { clock, startMany, start, network: transport, random } = createTestCluster()
  await startMany(3)
  const set = async (name: string, value: string) => {
    const options = {
      join: ['unix:none', 'unix:m1'],
      secret: undefined,
      timeoutMs: 500,
      set: { name, value },
    }
    return (
      await Promise.all([inspectGossip(options, { transport, clock, random }), clock.advance(1_000)])
    )[0]
  }
  assert.deepEqual((await set('avoid', 'r0, r2')).replicas.load?.sum, { value: 30, error: 0 })
  const { membership } = (await start(3)).member
  await clock.advance(1_000)
  assert.deepEqual(directoryOf(membership).replica, ['unix:link1', 'unix:link3'])
  await set('avoid', 'r0,r1,r2,r3')
  assert.equal(directoryOf(membership).replica.length, 4)
  await assert.rejects(set('votes', '1'), /votes must be an integer from 2 to 16/)
})

test('many servers of one snapshot hide neither another generation nor a replica with synced state', async () => {
  const { clock, startMany } = createTestCluster()
  const all = await startMany(12)
  for (const [n, { member }] of all.entries()) {
    const snapshots =
      n === 11 ? undefined : [n === 10 ? { generation: 2, block: 5 } : { generation: 1, block: 9 }]
    member.announce({ link: `unix:l${n}`, state: 'full', snapshots })
  }
  await clock.advance(1_000)
  const { membership } = (all[3] as TestMember).member
  assert.deepEqual(
    snapshotServers(membership),
    [4, 10, 5, 6, 7, 8, 9, 0].map((n) => `unix:l${n}`),
  )
  assert.equal(stateServers(membership)[0]?.record.name, 'r11')
})

test('a query whose broadcast is lost finds every live holder, and its error bound covers unresponsive members', async () => {
  const { clock, startMany, partition } = createTestCluster()
  const all = await startMany(9)
  const { member } = all[0]
  for (const n of [2, 4, 5, 8])
    all[n]?.member.announce({ state: 'full', snapshots: [{ generation: 3, block: n }] })
  await clock.advance(1_000)
  partition(all.slice(6))
  member.taskDeps.gossip.broadcast = () => {}
  const [responses] = await Promise.all([member.query(500), clock.advance(500)])
  const known = member.membership.members()
  assert.deepEqual(
    holders(known, responses, { above: 2 }).map(({ record }) => record.name),
    ['r4', 'r5'],
  )
  assert.deepEqual(holders(known, responses, { above: 2, generation: 3 }), [])
  assert.deepEqual(snapshotHolders(known, responses, { above: 4, generation: 3 }), [
    { name: 'r5', generation: 3, block: 5 },
  ])
  assert.deepEqual(snapshotHolders(known, responses, { above: 0, generation: 2 }), [])
  assert.deepEqual(aggregate(known, responses, 'load')?.sum, { value: 60, error: 30 })
  assert.deepEqual(aggregate(known, responses, 'head')?.max, { value: 5, error: 3 })
})

test('every member sums the trends of all members within the error bounds', async () => {
  const { clock, startMany } = createTestCluster()
  const all = await startMany(8)
  for (const [n, { member }] of all.entries()) {
    const contracts = new Map(Array.from({ length: 500 }, (_, i) => [`c${250 * n + i}`, 2])).set(
      'hot',
      n === 0 ? 1 : 50,
    )
    member.membership.setFact('trend', trendOf({ methods: new Map(), contracts }))
  }
  await clock.advance(6_000)
  for (const { member } of all) {
    const { contracts, distinctContracts } = trending(member.membership.members())
    assert.deepEqual(contracts[0], { name: 'hot', count: 350, error: 2 })
    assert.ok(Math.abs(distinctContracts.value - 2_251) <= distinctContracts.error)
  }
})

test('fetchGenesis rejects a genesis file with the wrong hash', async () => {
  const { clock, startMany } = createTestCluster()
  const [client, liar, honest] = await startMany(3)
  const text = '{"é😀"}\n'.repeat(20_000)
  const fetched = async () => {
    await clock.advance(1_000)
    return (
      await Promise.all([fetchGenesis(genesisHashOf(text), client.member.taskDeps), clock.advance(500)])
    )[0]
  }
  liar.member.offerGenesis(() => `${text} `)
  liar.member.announce({ genesis: genesisHashOf(text) })
  assert.equal(await fetched(), undefined)
  honest.member.offerGenesis(() => text)
  assert.equal(await fetched(), text)
})

test('four of six replicas sync state from one server concurrently, and the others follow when those finish', async () => {
  const { clock, startMany } = createTestCluster()
  const [server, ...clients] = await startMany(7)
  const syncing = new Set<string>()
  const done = new Set<string>()
  server.member.announce({ state: 'full' })
  for (const { member, address, signal } of clients) {
    const takeFrom = ([link]: readonly string[]) =>
      link === 'unix:link0' ? syncing.add(address) : syncing.delete(address)
    void holdStateSlot(
      { progress: () => (done.has(address) ? undefined : 0), setServers: takeFrom },
      member.taskDeps,
      signal,
    )
  }
  await clock.advance(3_000)
  assert.equal(syncing.size, 4)
  for (const address of syncing) done.add(address)
  await clock.advance(8_000)
  assert.deepEqual(
    [...syncing].map((address) => done.has(address)),
    [false, false],
  )
})

test('facts beyond the byte limit are rejected with a single log line', async () => {
  const { member, errors } = await createTestCluster().start(0)
  const record = {
    version: 1,
    value: { name: 'm', role: 'master', feed: { address: '€'.repeat(1_024), chainId: 1 } },
  }
  member.membership.merge({
    entries: Array.from({ length: 2_000 }, (_, n) => ({
      owner: `a:${n}`,
      incarnation: 1,
      upMs: 1,
      facts: { record },
    })),
  })
  assert.ok(member.membership.table.bytes <= 4 << 20)
  assert.match(errors.join('\n'), /^.*member\/full.*$/)
})

test('a full table evicts a member that has left, and no other, to admit a new member', async () => {
  const { membership } = (await createTestCluster().start(0)).member
  const entries = Array.from({ length: 2_049 }, (_, n) => {
    const value = { name: `r${n}`, role: 'replica', hasLeft: n === 7 || undefined }
    return { owner: `a:${n}`, incarnation: 1, upMs: 5_000 - n, facts: { record: { version: 1, value } } }
  })
  membership.merge({ entries })
  assert.equal(membership.others('left').length, 1)
  membership.merge({ entries })
  assert.deepEqual(
    [7, 2_047, 2_048].map((n) => membership.table.rows.has(`a:${n}`)),
    [false, true, false],
  )
})

test('a full table evicts the earlier incarnation of a restarted member to admit a new member', async () => {
  const { membership } = (await createTestCluster().start(0)).member
  const entries = Array.from({ length: 2_048 }, (_, n) => {
    const value = { name: n < 2 ? 'restarted' : `r${n}`, role: 'replica', hasLeft: n === 0 || undefined }
    return { owner: `a:${n}`, incarnation: 1, upMs: 5_000 - 2 * n, facts: { record: { version: 1, value } } }
  })
  membership.merge({ entries })
  assert.equal(membership.others('left').length, 0)
  membership.merge({ entries })
  assert.deepEqual(
    [0, 2_047].map((n) => membership.table.rows.has(`a:${n}`)),
    [false, true],
  )
})

test('fuzzed frames throw only in the decoder and grow no table beyond its limit', async () => {
  assert.equal((await fuzzMember(sized(40_000, 2_000_000), 1))['payloads'], 1_024)
})

test('two running replicas with the same id both warn, but the successor of a killed replica does not', async () => {
  const cluster = createTestCluster()
  const [, running, killed] = await cluster.startMany(4)
  cluster.partition([killed])
  const twins = await Promise.all(
    [1, 2].map((n) =>
      cluster.start(10 + n, { record: { name: `r${n}`, role: 'replica', link: `unix:other${n}` } }),
    ),
  )
  await cluster.clock.advance(10_000)
  assert.deepEqual(
    [running, ...twins].map(({ warnings }) => warnings.filter((text) => text.includes('same --id')).length),
    [1, 1, 0],
  )
})

/** Starts replica n on a port that advertises `advertised`, whether or not that address leads to it. */
async function startAdvertising(
  cluster: ReturnType<typeof createTestCluster>,
  n: number,
  advertised: string,
  name = `r${n}`,
) {
  const listen = await openPort(
    { listen: `inside${n}:1`, advertise: () => advertised, kind: 'link', name, services: ['gossip'] },
    { ...cluster, transport: cluster.network, logger: silent },
  )
  return cluster.start(n, { listen, record: { name, role: 'replica', link: advertised } })
}

for (const [mistake, target, reason] of [
  ['nothing listens', undefined, /nothing listens at outside:9/],
  ['another member responds', 'unix:m1', /another process responds at this address: replica r1/],
  ['a member with the same advertised address responds', 'inside8:1', /another process responds.*replica r8/],
] as const)
  test(`a member reports that ${mistake} at its advertised address, until that is repaired`, async () => {
    const cluster = createTestCluster()
    const others = await cluster.startMany(3)
    const mapping = target && (await cluster.forward('outside:9', target))
    const twin = target === 'inside8:1' ? await startAdvertising(cluster, 8, 'outside:9') : undefined
    const { member, warnings } = await startAdvertising(cluster, 9, 'outside:9')
    await cluster.clock.advance(5_000)
    assert.deepEqual(member.conditions(), ['member/unreachable'])
    assert.match(member.dialBack.failure()?.from ?? '', /^replica r\d \(unix:m\d\)$/)
    assert.match(member.dialBack.failure()?.error ?? '', reason)
    assert.equal(warnings.filter((text) => text.includes('advertised address')).length, 1)
    for (const other of [...others, ...(twin ? [twin] : [])]) assert.deepEqual(other.member.conditions(), [])

    await twin?.stop()
    await mapping?.close()
    await cluster.forward('outside:9', 'inside9:1')
    await cluster.clock.advance(7_000)
    assert.deepEqual([member.conditions(), member.dialBack.failure()], [[], undefined])
  })

test('members that all join through one name find each other, although it leads each to itself first', async () => {
  const cluster = createTestCluster()
  const addresses = ['unix:m0', 'unix:m1', 'unix:m2']
  const all = await Promise.all(
    addresses.map(async (own, n) => {
      await cluster.forward(`members${n}:1`, own)
      const expandContact = async () => [own, ...addresses.filter((other) => other !== own)]
      return cluster.start(n, { contacts: [`members${n}:1`], expandContact })
    }),
  )
  await cluster.clock.advance(5_000)
  assert.equal(verdicts(all, all), 'alive')
})

test('a replica that returns at a new address is listed within a second, and its old address is given up', async () => {
  const cluster = createTestCluster()
  const [first, second, killed, fourth] = await cluster.startMany(4)
  cluster.partition([killed])
  await cluster.clock.advance(500)
  await cluster.forward('new:1', 'inside9:1')
  await startAdvertising(cluster, 9, 'new:1', 'r2')
  const observers = [first, second, fourth as TestMember].map(({ member }) => member.membership)
  await cluster.clock.advance(1_000)
  for (const membership of observers) assert.ok(directoryOf(membership).replica.includes('new:1'))
  await cluster.clock.advance(4_000)
  for (const membership of observers) assert.ok(!directoryOf(membership).replica.includes('unix:link2'))
  first.member.set('forget-seconds', '60')
  await cluster.clock.advance(70_000)
  for (const membership of observers)
    assert.deepEqual([membership.table.rows.has(killed.address), membership.lost()], [false, []])
})

test('an idle member sends two keep-alives a second, but five to the previous release', async (t) => {
  const { to } = GOSSIP_VERSIONS
  t.after(() => Object.assign(GOSSIP_VERSIONS, { to }))
  for (const [version, rate] of [
    [IDLE_TICK_VERSION, 2],
    [IDLE_TICK_VERSION - 1, 5],
  ]) {
    Object.assign(GOSSIP_VERSIONS, { to: version })
    const { clock, startMany } = createTestCluster()
    const [{ member }] = await startMany(2)
    await clock.advance(5_000)
    const { mock } = t.mock.method(member, 'onFrame')
    await clock.advance(10_000)
    assert.equal(mock.calls.filter((call) => call.arguments[1].kind === 'keepAlive').length / 10, rate)
  }
})
