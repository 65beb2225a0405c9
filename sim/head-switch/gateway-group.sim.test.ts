import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NO_ROLLBACKS } from '#ethereum/chain/block/decided-head.ts'
import { SWITCHED } from '#gateway/group/store.ts'
import type { GroupSettings } from '#gateway/group/options.ts'
import { indexOf } from '#gateway/head/leases/messages.ts'
import { startIdleProcess } from '#sim/control/run-seed.ts'
import { createSimDisk } from '#sim/storage/disk.ts'
import { createWorld } from '#sim/world/world.ts'
import { createDriver } from '#test/sim/runner/in-process.ts'
import {
  LEASE_MS,
  GroupHarness,
  boundHead,
  type HarnessGateway,
  isReady,
  VOTER_TIMEOUT_MS,
} from './harness.ts'
import { switchesOf } from '#gateway/head/leases/messages.ts'

const drive = createDriver()
const STEP_MS = LEASE_MS / 4

/**
 * Starts a gateway group that serves the first of two feeds. The gateway that starts first is the
 * coordinator.
 */
async function setup(settings: Partial<GroupSettings> = {}, coordinatorSettings = settings) {
  const world = createWorld(1, 'short')
  const harness = new GroupHarness(world)
  const [coordinator, second, third] = harness.gateways as [HarnessGateway, HarnessGateway, HarnessGateway]
  const feeds = [harness.addFeed(), harness.addFeed()] as const
  const pass = async (ms: number): Promise<void> => {
    const untilMs = world.scheduler.nowMs() + ms
    world.scheduler.after(ms, undefined, () => {})
    await drive(() => world.scheduler.turn(untilMs))
  }
  const done = async <T>(work: Promise<T>): Promise<T> => {
    let isDone = false
    void work.then(() => (isDone = true))
    await drive(() => !isDone && world.scheduler.turn(100 * LEASE_MS))
    return work
  }
  /** Produces blocks and sends requests to every running gateway for this many lease durations. */
  const run = async (leaseDurations: number): Promise<void> => {
    for (let ms = 0; ms < leaseDurations * LEASE_MS; ms += STEP_MS) {
      harness.produceBlock()
      for (const gateway of harness.gateways) if (!gateway.process.isPaused()) void harness.request(gateway)
      await pass(STEP_MS)
    }
    await pass(STEP_MS)
    assert.equal(world.violation(), undefined)
  }
  const isAtTip = ({ group }: HarnessGateway): boolean =>
    group?.served()?.head.hash === harness.chain.headAt(0).head.hash
  for (const gateway of harness.gateways) {
    gateway.settings = gateway === coordinator ? coordinatorSettings : settings
    gateway.process.start()
    await pass(LEASE_MS)
  }
  await run(1)
  const isolate = ({ process: { name } }: HarnessGateway): void => {
    harness.store.partitioned.add(name)
    for (const { process } of harness.gateways) harness.network.cut(name, process.name)
  }
  const stored = () => done(harness.readStored())
  return { world, harness, coordinator, second, third, feeds, pass, done, run, isAtTip, isolate, stored }
}

test('the floor follows the served head with at most one write per lease duration', async () => {
  const { harness, run, pass, stored } = await setup()
  const before = await stored()
  await run(5)
  await pass(20 * LEASE_MS)
  const { revision, record } = await stored()
  assert.ok(revision <= before.revision + 6)
  assert.deepEqual(record?.floor, harness.lastServed)
})

test('new blocks and read leases cause no writes to a control store that is not compacted', async () => {
  const { harness, run, stored, isAtTip } = await setup()
  harness.store.isCompacted = false
  const { revision } = await stored()
  await run(5)
  assert.equal((await stored()).revision, revision)
  assert.ok(harness.gateways.every(isAtTip))
})

for (const who of ['coordinator', 'second'] as const)
  for (const [action, leaseDurations] of [
    ['kill', 2],
    ['pause', 2],
    ['stop', 0.25],
  ] as const)
    test(`after a ${action} of the ${who} gateway no request fails, and the head advances within ${leaseDurations} lease durations`, async () => {
      const { harness, run, pass, third, isAtTip, ...gateways } = await setup()
      gateways[who].process[action]('is killed')
      await pass(20)
      await run(leaseDurations)
      assert.ok(isAtTip(third))
      assert.equal(harness.counts.rejections, 0)
    })

test('a gateway partitioned from all others rejects requests and is not ready, but does not depose the coordinator', async () => {
  const { harness, coordinator, second, third, run, done, stored, isAtTip } = await setup()
  for (const { process } of [coordinator, third]) harness.network.cut(process.name, second.process.name)
  await run(6)
  assert.equal(await done(harness.request(second)), undefined)
  assert.deepEqual([isReady(second), isReady(third), isAtTip(third)], [false, true, true])
  assert.match(
    second.group?.status().noLeaseReason ?? '',
    /^the coordinator gateway1 at .* cannot be reached/,
  )
  assert.equal((await stored()).record?.term, 1)
})

test('a gateway that delayed two head switches cannot delay another, and still serves requests', async () => {
  const { world, harness, second, third, run, isAtTip } = await setup()
  const moved: boolean[] = []
  // The long wait ends the probation, and then one delay is enough for another.
  for (const waitMs of [LEASE_MS, LEASE_MS, 26_000, LEASE_MS, LEASE_MS]) {
    second.process.pause()
    await run(0.25)
    moved.push(isAtTip(third))
    second.process.resume()
    await run(waitMs / LEASE_MS)
  }
  assert.deepEqual([moved, harness.counts.rejections], [[false, false, true, false, true], 0])
  assert.match(world.trace.lines().join(), /gateway\/zero-length-leases/)
})

test('a coordinator resigns when its replicas are stalled', async () => {
  const { harness, coordinator, third, run, isAtTip } = await setup()
  coordinator.isLagging = true
  await run(4)
  assert.notEqual(harness.coordinator(), coordinator)
  assert.ok(isAtTip(third))
})

test('a new coordinator with lagging replicas serves nothing until they reach the end of the feed', async () => {
  const { harness, coordinator, second, third, run, done, isolate, isAtTip, stored } = await setup()
  third.isLagging = true
  isolate(third)
  await run(3)
  for (const { process } of [coordinator, second]) process.kill('is killed')
  const { record, writeRecord } = await stored()
  assert.ok(record && (await done(writeRecord({ ...record, voters: [] }))), 'any gateway may start a term')
  harness.store.partitioned.clear()
  await run(4)
  assert.equal(await done(harness.request(third)), undefined)
  third.isLagging = false
  await run(3)
  assert.ok(isAtTip(third))
})

for (const [when, fault] of [
  ['its replicas stay behind the end of the feed', { unapplied: 1 }],
  ['the feed cannot be read', { isUnreachable: true }],
] as const)
  test(`a voter takes over at any moment of a head switch while ${when}`, async () => {
    for (const answer of ['is lost', 'arrives']) {
      const { harness, coordinator, second, third, feeds, run, pass, done, isolate } = await setup({
        failoverMs: 0,
      })
      const isClosed = (gateway: HarnessGateway): boolean => boundHead(gateway) === undefined
      const before = harness.lastServed
      harness.network.setLatency({ min: 5, max: 5 })
      harness.produceBlock()
      while (!isClosed(second) || !isClosed(third)) await pass(1)
      while (answer === 'arrives' && harness.lastServed === before) await pass(1)
      isolate(coordinator)
      Object.assign(feeds[0], { isStopped: true, ...fault })
      await run(3)
      assert.equal(
        (await done(harness.request(third)))?.position,
        feeds[0].head.position,
        `the reply ${answer}`,
      )
    }
  })

test('a gateway that joins while the replicas stay behind the end of the feed serves the head of the group', async () => {
  const { harness, third, feeds, run, done } = await setup({ failoverMs: 0 })
  Object.assign(feeds[0], { isStopped: true, unapplied: 1 })
  third.process.killAndRestart('is killed')
  await run(3)
  assert.equal((await done(harness.request(third)))?.position, feeds[0].head.position)
  assert.ok(isReady(third))
})

test('a gateway that the coordinator has stopped waiting for does not take over at the head that it knows', async () => {
  const { harness, coordinator, second, third, run, done, isolate, stored } = await setup({ failoverMs: 0 })
  const floor = (await stored()).record?.floor
  third.isLagging = true
  isolate(third)
  await run(3)
  for (const { process } of [coordinator, second]) process.kill('is killed')
  const { record, writeRecord } = await stored()
  // With the earlier floor and step, only the list of voters shows that the gateway has missed heads.
  assert.ok(
    record && floor && (await done(writeRecord({ ...record, holder: undefined, floor, votersStep: 0 }))),
  )
  harness.store.partitioned.clear()
  await run(4)
  assert.deepEqual([harness.coordinator(), await done(harness.request(third))], [third, undefined])
})

test('a new coordinator waits for the longer leases of its predecessor to expire', async () => {
  const { harness, coordinator, third, run, pass, isolate, isAtTip } = await setup(
    {},
    { leaseDurationMs: 3 * LEASE_MS },
  )
  assert.equal(harness.coordinator(), coordinator)
  isolate(coordinator)
  await pass(LEASE_MS) // with authority, it would end its own lease for the next head switch
  await run(9)
  assert.ok(isAtTip(third))
})

/** Cuts off the control store, whose only voter then hands over to the second gateway and withdraws. */
async function setupWithoutStoredVoter() {
  const group = await setup()
  const { world, harness, coordinator, second, pass, run, stored } = group
  for (const { process } of harness.gateways) process.kill('is killed')
  coordinator.disk = createSimDisk(world.random.child('new disk')) // so that it needs an election
  coordinator.process.start()
  while (!coordinator.group?.hasAuthority()) await pass(1)
  harness.store.partitioned.add(coordinator.process.name)
  second.process.start()
  await run(3)
  for (const { process } of harness.gateways) harness.store.partitioned.add(process.name)
  coordinator.process.stop()
  await run(3)
  assert.ok(second.group?.hasAuthority())
  assert.equal((await stored()).record?.voters.length, 1)
  const restartWithStore = async (gateways = harness.gateways): Promise<void> => {
    await run(5)
    harness.store.partitioned.clear()
    for (const { process } of gateways) process.start()
    await run(10)
  }
  return { ...group, restartWithStore }
}

for (const how of ['a transfer', 'a restart'] as const)
  test(`a gateway with longer leases that gets a term by ${how} resigns once the control store is back`, async () => {
    const { harness, second, third, run, isAtTip, restartWithStore } = await setupWithoutStoredVoter()
    const heir = how === 'a transfer' ? third : second
    heir.settings = { leaseDurationMs: 2 * LEASE_MS }
    if (heir === third) third.process.start()
    await run(3)
    second.process.stop()
    third.process.stop()
    await restartWithStore()
    assert.ok(harness.gateways.every(isAtTip))
  })

for (const returning of ['all gateways', 'the sender'])
  test(`a group that has lost a transfer after its stored voters withdrew resumes with ${returning}`, async () => {
    const { harness, second, third, run, isAtTip, restartWithStore } = await setupWithoutStoredVoter()
    third.process.start()
    await run(3)
    second.process.stop()
    third.process.kill('is killed')
    const gateways = returning === 'the sender' ? [second] : harness.gateways
    await restartWithStore(gateways)
    assert.ok(gateways.every(isAtTip))
  })

test('a group resumes if the control store fails while a coordinator that it does not list resigns', async () => {
  const { harness, second, pass, isAtTip, restartWithStore, stored } = await setupWithoutStoredVoter()
  harness.store.rejectsWrites = true
  harness.store.partitioned.clear()
  second.process.stop()
  await pass(5 * LEASE_MS)
  assert.match((await stored()).record?.holder?.id ?? '', /^gateway1/)
  harness.store.rejectsWrites = false
  await restartWithStore()
  assert.ok(harness.gateways.every(isAtTip))
})

const WITH_TIMEOUT = { voterTimeoutMs: VOTER_TIMEOUT_MS }
const TIMEOUT_LEASES = VOTER_TIMEOUT_MS / LEASE_MS
/** In lease durations: the time to raise a doubt, and to wait out the old leases. */
const TAKEOVER_LEASES = 3

test('gateways that have replaced all others do not take over by default', async () => {
  const { harness, third, run, done } = await setup()
  for (const gateway of harness.gateways) harness.replace(gateway, {})
  await run(3 * TIMEOUT_LEASES)
  assert.deepEqual([harness.coordinator(), await done(harness.request(third))], [undefined, undefined])
})

type Interruption = (harness: GroupHarness, gateway: HarnessGateway, isOver: boolean) => unknown
for (const [after, interrupt] of Object.entries<Interruption | undefined>({
  'they start': undefined,
  'an outage of the control store': ({ store }, { process }, isOver) =>
    store.partitioned[isOver ? 'delete' : 'add'](process.name),
  'a pause': (_, { process }, isOver) => process[isOver ? 'resume' : 'pause'](),
  'a restart': (_, { process }, isOver) => process[isOver ? 'start' : 'kill']('is killed'),
}))
  test(`one of the gateways that have replaced all others takes over a whole --voter-timeout after ${after}`, async () => {
    const { world, harness, run, pass, isAtTip, stored } = await setup()
    for (const gateway of harness.gateways) harness.replace(gateway, WITH_TIMEOUT)
    for (const isOver of interrupt ? [false, true] : []) {
      await pass(VOTER_TIMEOUT_MS / 2)
      for (const gateway of harness.gateways) interrupt?.(harness, gateway, isOver)
    }
    await pass(VOTER_TIMEOUT_MS - 1)
    assert.equal((await stored()).record?.term, 1)
    assert.match(harness.gateways[0]?.group?.status().noLeaseReason ?? '', /takes over after --voter-timeout/)
    await run(TAKEOVER_LEASES)
    assert.ok(harness.gateways.every(isAtTip))
    assert.deepEqual([(await stored()).record?.term, harness.counts.forcedTakeovers], [2, 1])
    assert.match(world.trace.lines().join(), /took over the gateway group without its voters/)
  })

test('--voter-timeout serves nothing below the recorded head, even if the feed has lost it', async () => {
  const { harness, third, feeds, run, pass, isAtTip, stored } = await setup({ failoverMs: 0 })
  const { head } = feeds[0]
  await run(6)
  await pass(2 * LEASE_MS)
  const floor = (await stored()).record?.floor
  assert.ok(floor && floor.head.number > head.head.number)
  feeds[0].head = head
  for (const gateway of harness.gateways) harness.replace(gateway, WITH_TIMEOUT)
  await pass(2 * VOTER_TIMEOUT_MS)
  assert.deepEqual([harness.counts.forcedTakeovers, third.group?.served()?.head], [1, floor.head])
  await run(3)
  assert.ok(harness.gateways.every(isAtTip))
})

/** Leaves the coordinator as the only voter, and prepares `join` to start new gateways with `--voter-timeout`. */
async function setupWithLoneVoter() {
  const group = await setup()
  const { harness, second, third, run } = group
  for (const { process } of [second, third]) process.stop()
  await run(3)
  const join = (): void => [second, third].forEach((gateway) => harness.replace(gateway, WITH_TIMEOUT))
  return { ...group, join }
}

for (const way of ['the control store', 'the network'])
  test(`--voter-timeout does not run while the coordinator responds through ${way}`, async () => {
    const { harness, coordinator, run, pass, isolate, join } = await setupWithLoneVoter()
    const { name } = coordinator.process
    isolate(coordinator)
    join()
    await run(3)
    if (way === 'the network') harness.network.healAll()
    else harness.store.partitioned.delete(name)
    await run(2 * TIMEOUT_LEASES)
    isolate(coordinator)
    await pass(VOTER_TIMEOUT_MS - 3 * LEASE_MS)
    assert.equal(harness.counts.forcedTakeovers, 0)
  })

for (const fault of ['cut off', 'paused'])
  test(`a coordinator that was ${fault} for longer than --voter-timeout follows its successor when it returns`, async () => {
    const { harness, coordinator, run, pass, isolate, join, isAtTip, stored } = await setupWithLoneVoter()
    if (fault === 'paused') coordinator.process.pause()
    else isolate(coordinator)
    join()
    await pass(VOTER_TIMEOUT_MS + TAKEOVER_LEASES * LEASE_MS) // no blocks, because P3 is waived meanwhile
    coordinator.process.resume()
    harness.network.healAll()
    harness.store.partitioned.clear()
    await pass(LEASE_MS)
    assert.equal(coordinator.group?.hasAuthority(), false)
    await run(3)
    assert.ok(harness.gateways.every(isAtTip))
    assert.deepEqual([(await stored()).record?.term, harness.counts.forcedTakeovers], [2, 1])
  })

test('stalled workers delay no head switch, and resume at the current head', async () => {
  const { harness, second, pass, done, isAtTip } = await setup()
  for (const { thread } of second.workers) thread.stall(10 * LEASE_MS)
  for (let i = 0; i < 5; i++) {
    harness.produceBlock()
    await pass(LEASE_MS / 3)
    assert.ok(harness.gateways.every(isAtTip))
  }
  assert.deepEqual(await done(harness.request(second)), harness.lastServed)
})

test('the workers of a stalled main thread stop serving when its lease expires, and are then not ready', async () => {
  const { second, run, pass } = await setup()
  second.main?.stall(8 * LEASE_MS)
  assert.ok(boundHead(second))
  await pass(LEASE_MS)
  assert.equal(boundHead(second), undefined)

  await run(4)
  assert.ok(second.workers.every(({ head }) => !head.isReady()))
  await run(6)
  assert.ok(isReady(second))
})

test('a wall clock jump invalidates the read lease', async () => {
  const { second } = await setup()
  const bind = () => boundHead(second)
  assert.ok(bind())
  second.process.setClock(1, 5_000)
  assert.equal(bind(), undefined)
})

test('the gateway group recreates a deleted head record', async () => {
  const { world, harness, run, done, isAtTip } = await setup()
  await done(
    harness.store
      .client(startIdleProcess(world, 'careless'))
      .write([{ key: 'groups/main/head', value: null }]),
  )
  await run(3)
  assert.ok(harness.gateways.every(isAtTip))
})

test('a coordinator overwrites a head record that was restored from an earlier term', async () => {
  const { harness, coordinator, run, done, stored, isAtTip } = await setup()
  const { record } = await stored()
  coordinator.process.killAndRestart('is killed')
  await run(4)
  const { term } = (await stored()).record ?? {}
  assert.ok(record && record.term !== term && (await done((await stored()).writeRecord(record))))
  await run(3)
  assert.equal((await stored()).record?.term, term)
  assert.ok(harness.gateways.every(isAtTip))
})

test('with session consistency a gateway serves its own heads, and marks them, while it is cut off', async () => {
  const { harness, second, isolate, run, done, isAtTip } = await setup({ consistency: 'session' })
  const isMarked = async (): Promise<boolean> => 'isOwn' in ((await done(harness.request(second))) as object)
  isolate(second)
  await run(6)
  assert.deepEqual([await isMarked(), isAtTip(second), isReady(second)], [true, true, true])
  harness.counts.rejections = 0
  harness.network.healAll()
  harness.store.partitioned.clear()
  await run(3)
  assert.deepEqual([await isMarked(), isAtTip(second), harness.counts.rejections], [false, true, 0])
})

test('a resumed gateway requests a read lease before falling back to its own head', async () => {
  const { world, harness, second, run, done } = await setup({ consistency: 'session' })
  second.process.pause()
  await run(4)
  const response = harness.request(second)
  second.process.resume()
  assert.deepEqual(await done(response), harness.lastServed)
  assert.doesNotMatch(world.trace.lines().join(), /gateway\/no-lease/)
})

test('a feed switch waits for the target feed to reach the served head, and survives a restart of all gateways', async () => {
  const { harness, feeds, run, done, stored } = await setup()
  feeds[1].isStopped = true
  await run(2)
  await done(harness.requestFeedSwitch({ generation: 2 }))
  await run(1)
  assert.equal((await stored()).order?.response, 'herd/2 has not reached the served block')
  feeds[1].isStopped = false
  await run(2)
  assert.deepEqual([(await stored()).order?.response, harness.counts.rejections], [SWITCHED, 0])
  for (const { process } of harness.gateways) process.killAndRestart('is killed')
  await run(6)
  assert.ok(harness.gateways.every(({ group }) => group?.served()?.feed === 'herd/2'))
})

test('the served head does not advance while a feed switch is being written', async () => {
  const { harness, feeds, run, pass, done } = await setup({ leaseDurationMs: 2_000, failoverMs: 0 })
  feeds[1].isStopped = true
  await done(harness.requestFeedSwitch({ generation: 2 }))
  const compared = harness.lastServed?.head
  harness.store.delayMsMax = 150
  await pass(400)
  await run(8)
  assert.deepEqual([harness.lastServed?.feed, harness.lastServed?.head], ['herd/2', compared])
})

test('a feed switch waits for a gateway that is not connected to the target feed', async () => {
  const { harness, second, feeds, pass, done, stored } = await setup()
  const { name } = harness.feeds.pop() as (typeof feeds)[1]
  second.group?.take({ kind: 'lost', id: name }, name)
  await pass(70)
  await done(harness.requestFeedSwitch({ generation: 2 }))
  await pass(30)
  assert.match((await stored()).order?.response ?? '', /^gateway2.* is not connected/)
})

test('the group returns to a feed that has regained the served blocks at earlier positions', async () => {
  const { world, harness, feeds, run, isAtTip } = await setup({ failoverMs: 0 })
  await run(6)
  feeds[0].head = harness.chain.headAt(1)
  await run(3)
  assert.match(world.trace.lines().join(), /resuming gateway group/)
  assert.ok(harness.gateways.every(isAtTip))
  assert.equal(harness.lastServed && switchesOf(harness.lastServed), 1)
})

test('the group leaves too high a head once its only replica has gone back and read on', async () => {
  const { harness, feeds, run, pass, isAtTip } = await setup({ failoverMs: 0 })
  const { head } = feeds[0]
  feeds[0].rollbacks = NO_ROLLBACKS
  feeds[0].head = { ...head, position: head.position + 1, head: { ...head.head, number: 9_000 } }
  await pass(3 * LEASE_MS)
  assert.equal(harness.lastServed?.head.number, 9_000)
  harness.lastServed = undefined // an exception to P3
  await run(2)
  assert.ok(harness.gateways.every(isAtTip))
})

test('a feed that has lost the served blocks for good is served only after a forced switch', async () => {
  const { world, harness, feeds, run, done } = await setup({ failoverMs: 0 })
  const { head } = feeds[0]
  await run(6)
  Object.assign(feeds[0], { head, isStopped: true })
  for (const { group } of harness.gateways) group?.take({ kind: 'lost', id: 'herd/1' }, 'herd/1')
  await run(3)
  assert.ok(harness.gateways.every(({ workers }) => workers.every(({ head }) => !head.isReady())))
  assert.match(world.trace.lines().join(), /gateway\/feed-missing/)
  assert.match(world.trace.lines().join(), /feed\/truncated/)
  harness.lastServed = undefined // the operator waives P3
  await done(harness.requestFeedSwitch({ generation: 1, isForced: true }))
  await run(1)
  assert.ok(harness.gateways.every(({ group }) => group?.served()?.head.hash === head.head.hash))
})

/** Starts a group of two, in which only the second gateway saves the served head. */
async function setupWithSavedHead(settings: Partial<GroupSettings> = {}) {
  const group = await setup({ failoverMs: 0, ...settings })
  const { second, third, run, pass } = group
  const act = async (action: 'start' | 'stop' | 'kill', ...gateways: HarnessGateway[]): Promise<void> => {
    for (const { process } of gateways) process[action]('loses power')
    await pass(8 * LEASE_MS)
  }
  await act('stop', second, third)
  second.savesHead = true
  await act('start', second)
  await run(1)
  return { ...group, act }
}

for (const end of ['the feed regains it', 'a switch is forced'])
  test(`a gateway that starts late serves nothing below its saved head until ${end}`, async () => {
    const { harness, coordinator, second, feeds, run, done, pass, act } = await setupWithSavedHead()
    const { head } = feeds[0]
    harness.store.isCompacted = false // so the floor stays behind
    await run(6)
    await act('kill', coordinator, second)
    feeds[0].head = head
    harness.lastServed = undefined // the first gateway cannot know better
    await act('start', coordinator)
    assert.deepEqual(coordinator.group?.served()?.head, head.head)
    for (const action of ['start', 'kill', 'start'] as const) {
      await act(action, second)
      assert.equal(second.group?.served()?.head.number, undefined)
    }
    assert.match(second.group?.status().noLeaseReason ?? '', /served before/)
    if (end === 'the feed regains it') await run(1)
    else await done(harness.requestFeedSwitch({ generation: 1, isForced: true }))
    await pass(2 * LEASE_MS)
    assert.deepEqual((await done(harness.request(second)))?.head, feeds[0].head.head)
  })

for (const consistency of ['strict', 'session'] as const)
  test(`a ${consistency} group that restarts without its disks serves nothing below the floor`, async () => {
    const { harness, coordinator, second, feeds, run, pass, act, isAtTip } = await setupWithSavedHead({
      consistency,
    })
    const { head } = feeds[0]
    await run(6)
    await pass(1.2 * LEASE_MS)
    const served = harness.lastServed?.head
    await act('kill', coordinator, second)
    feeds[0].head = head
    coordinator.disk = undefined
    await act('start', coordinator)
    assert.deepEqual(coordinator.group?.served()?.head, served)
    await run(3)
    assert.ok(isAtTip(coordinator))
  })

test('a gateway that restarts serves nothing below the head that it served without a lease', async () => {
  const { second, feeds, run, act, isolate, isAtTip } = await setupWithSavedHead({ consistency: 'session' })
  isolate(second)
  await run(4)
  const { head } = feeds[0]
  await run(4)
  assert.ok(isAtTip(second))
  await act('kill', second)
  second.disk?.crash()
  feeds[0].head = head
  await act('start', second)
  assert.ok(isAtTip(second))
})

test('a head that was saved before the control store was recreated does not take the group back', async () => {
  const { harness, coordinator, second, run, done, act, isAtTip, world } = await setupWithSavedHead()
  await done(harness.requestFeedSwitch({ generation: 1, isForced: true }))
  await run(2)
  assert.equal(harness.lastServed && switchesOf(harness.lastServed), 1)
  await act('stop', coordinator, second)
  harness.store.clear()
  harness.lastServed = coordinator.disk = undefined
  await act('start', coordinator)
  await run(4)
  await act('stop', coordinator)
  second.lost.add(harness.feeds[0] ?? assert.fail()) // no replica corrects the first head
  await act('start', second)
  assert.equal(world.violation(), undefined)
  assert.ok(isAtTip(second))
})

test('the group fails over to the other feed when the masters of the served feed are down', async () => {
  const { harness, feeds, run, isAtTip } = await setup()
  feeds[0].isStopped = true
  await run(3)
  assert.ok(harness.gateways.every(isAtTip))
  assert.deepEqual([harness.counts.feedSwitches, harness.counts.rejections], [1, 0])
})

test('the group fails over from a feed that keeps falling behind, but not from one with a small constant lag', async () => {
  const { harness, feeds, run, third } = await setup({ failoverMs: 3 * LEASE_MS })
  const [served] = feeds
  const heads = [served.head]
  served.isStopped = true
  const follow = async (pick: () => typeof served.head | undefined): Promise<void> => {
    for (let i = 0; i < 12; i++) {
      await run(0.25)
      heads.push(harness.chain.headAt((heads.at(-1)?.position ?? 0) + 1))
      served.head = pick() ?? served.head
    }
  }
  await follow(() => heads.splice(0, heads.length - 1).at(-1))
  assert.equal(harness.counts.feedSwitches, 0)
  let turns = 0
  for (let i = 0; i < 3; i++) await follow(() => (turns++ % 3 === 0 ? heads.shift() : undefined))
  assert.equal(third.group?.served()?.feed, 'herd/2')
})

test('a feed that follows another chain is served only after a forced switch', async () => {
  const { harness, feeds, run, pass, done, stored } = await setup()
  for (const feed of [...feeds, harness.addFeed(harness.chain.foreignHead())]) feed.isStopped = true
  await done(harness.requestFeedSwitch({ generation: 3 }))
  await run(4)
  assert.match((await stored()).order?.response ?? '', /follows another chain/)
  await done(harness.requestFeedSwitch({ generation: 3, isForced: true }))
  await pass(LEASE_MS)
  assert.equal(harness.lastServed?.feed, 'herd/3')
})

test('a voter whose ceiling is on the old feed completes a forced switch to a lower finalized block', async () => {
  const { harness, coordinator, second, third, feeds, run, pass, done, stored } = await setup({
    failoverMs: 0,
  })
  const target = harness.addFeed({ ...feeds[1].head, finalized: { ...feeds[1].head.finalized, number: 0 } })
  for (const feed of harness.feeds) feed.isStopped = true
  await pass(2 * LEASE_MS)
  coordinator.process.kill('is killed')
  const { record, writeRecord } = await stored()
  const floor = { ...target.head, feed: target.name, position: indexOf(1, target.head.position) }
  assert.ok(record && (await done(writeRecord({ ...record, floor }))), 'its last write')
  for (const { process } of [second, third]) process.setClock(1, 5_000) // ends their leases
  await run(4)
  assert.deepEqual(await done(harness.request(third)), floor)
})

test('a coordinator not connected to the standby feed leaves the failover to another gateway', async () => {
  const { coordinator, third, feeds, run, isAtTip } = await setup()
  coordinator.lost.add(feeds[1])
  feeds[0].isStopped = true
  await run(6)
  assert.ok(isAtTip(third))
})

test('the group does not fail over when only the coordinator has lost the served feed', async () => {
  const { harness, coordinator, feeds, pass } = await setup()
  coordinator.lost.add(feeds[0])
  await pass(6 * LEASE_MS)
  assert.deepEqual([harness.counts.feedSwitches, harness.coordinator() === coordinator], [0, false])
})

test('the group fails over from a feed without an index, and does not switch back to it', async () => {
  const { harness, feeds, run, done } = await setup()
  feeds[0].holds = 'state'
  await run(3)
  await done(harness.requestFeedSwitch({ generation: 1 }))
  await run(3)
  assert.deepEqual([harness.lastServed?.feed, harness.counts.feedSwitches], ['herd/2', 1])
})

for (const failoverMode of ['safe', 'unclean'])
  test(`after the loss of a site, --failover-mode ${failoverMode} ${failoverMode === 'unclean' ? 'fails over' : 'waits'}`, async () => {
    const { harness, coordinator, second, third, feeds, run, isAtTip } = await setup({ failoverMode })
    coordinator.process.kill('is killed')
    // Without their leases, the survivors cannot tell whether a head switch was completed.
    for (const { process } of [second, third]) process.setClock(1, 5_000)
    for (const { lost, process } of harness.gateways) {
      lost.add(feeds[0])
      harness.store.partitioned.add(process.name)
    }
    await run(2)
    harness.store.partitioned.clear()
    await run(5)
    assert.equal(isAtTip(third), failoverMode === 'unclean')
  })

test('restoring the control store to before a feed switch does not revert to the old feed', async () => {
  const { harness, coordinator, third, feeds, run, done, stored, isAtTip } = await setup({ failoverMs: 0 })
  const { record } = await stored()
  assert.ok(record)
  feeds[0].isStopped = true
  await done(harness.requestFeedSwitch({ generation: 2 }))
  await run(2)
  coordinator.process.kill('is killed')
  for (const { process } of harness.gateways) harness.store.partitioned.add(process.name)
  await run(2)
  assert.ok(await done((await stored()).writeRecord(record)))
  harness.store.partitioned.clear()
  await run(4)
  assert.ok(isAtTip(third))
})

test('restarted gateways do not lower the finalized block', async () => {
  const { harness, feeds, pass, third } = await setup({ failoverMs: 0 })
  const { head } = feeds[0]
  feeds[0].head = { ...head, position: head.position + 1, finalized: { ...head.finalized, number: 0 } }
  for (const { process } of harness.gateways) {
    process.killAndRestart('is killed')
    await pass(6 * LEASE_MS)
  }
  assert.equal(third.group?.served()?.position, head.position)
})

test('a correction at the served position propagates to all gateways', async () => {
  const { harness, feeds, pass } = await setup()
  const { head } = feeds[0]
  feeds[0].head = { ...head, safe: head.finalized }
  await pass(2 * LEASE_MS)
  for (const { group } of harness.gateways) assert.deepEqual(group?.served()?.safe, head.finalized)
})
