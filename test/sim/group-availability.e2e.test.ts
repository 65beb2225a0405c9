/** What failures cost a gateway group, with the production timers and at several distances. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LEASE_DURATION_MS } from '#gateway/group/options.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { Fault } from '#base/lib/fault.ts'
import { createWorld } from '#sim/world/world.ts'
import { createDriver } from './runner/in-process.ts'
import { GroupHarness, boundHead, type HarnessGateway, isReady } from '#sim/head-switch/harness.ts'

const drive = createDriver()
const STEP_MS = 110
const STEPS_PER_BLOCK = 18
const HOLD_MS_MAX = 3_000
/** etcd's election timeout lies between 1 and 2 s. */
const STORE_ELECTION_MS = 2_000

/** Starts `running` of the gateways, each in its own zone. The first is the coordinator. */
async function setup({ gateways = 3, running = gateways, roundTripMs = 0 }: Record<string, number> = {}) {
  const world = createWorld(1, 'short')
  const harness = new GroupHarness(world, { gateways, leaseMs: LEASE_DURATION_MS, waitMs: 5_000 })
  const { network, store } = harness
  const all = harness.gateways as [HarnessGateway, HarnessGateway, HarnessGateway, ...HarnessGateway[]]
  const disks = new Map<HarnessGateway, 'full' | 'read-only'>()
  for (const gateway of all) {
    const { open, ...rest } = gateway.disk ?? assert.fail()
    const fail = () => Promise.reject(new Fault('disk/failed', `the disk is ${disks.get(gateway)}`))
    const withFaults = (disk: Disk): Disk => ({
      ...disk,
      replace: (...file) => (disks.has(gateway) ? fail() : disk.replace(...file)),
      open: (name) => (disks.get(gateway) === 'read-only' ? fail() : disk.open(name)),
      remove: (name) => (disks.get(gateway) === 'read-only' ? fail() : disk.remove(name)),
    })
    gateway.disk = { ...rest, open: (incarnation) => withFaults(open(incarnation)) }
  }
  harness.addFeed()
  network.setLatency({ min: roundTripMs / 2 + 0.1, max: roundTripMs / 2 + 1 })
  // A request travels to the store's leader, and from there to a quorum.
  Object.assign(store, { delayMsMin: roundTripMs, delayMsMax: roundTripMs + 2 })
  const pass = async (ms: number): Promise<void> => {
    const untilMs = world.scheduler.nowMs() + ms
    world.scheduler.after(ms, undefined, () => {})
    await drive(() => {
      harness.checkInvariants()
      return world.scheduler.turn(untilMs)
    })
  }
  let steps = 0
  /** How long each request of `run` waited for its head. A rejected one counts as infinite. */
  const waitsMs: number[] = []
  /** Produces a block every 2 s, and sends requests to these gateways. */
  const run = async (ms: number, asked: readonly HarnessGateway[] = all): Promise<void> => {
    for (let passedMs = 0; passedMs < ms; passedMs += STEP_MS) {
      if (++steps % STEPS_PER_BLOCK === 0) harness.produceBlock()
      const sentMs = world.scheduler.nowMs()
      for (const gateway of asked)
        void harness
          .request(gateway)
          .then((head) => waitsMs.push(head ? world.scheduler.nowMs() - sentMs : Infinity))
      await pass(STEP_MS)
    }
    assert.equal(world.violation(), undefined)
  }
  /** Asserts that these gateways serve the next block, and that no request has failed or waited for too long. */
  const assertServing = async (
    serving: readonly HarnessGateway[] = all,
    holdMs = HOLD_MS_MAX,
  ): Promise<void> => {
    harness.produceBlock()
    await pass(200 + 3 * roundTripMs)
    const { hash } = harness.chain.headAt(0).head
    for (const { group, process } of serving)
      assert.ok(
        group?.served()?.head.hash === hash && group.status().hasLease,
        `${process.name} serves the head: ${group?.status().noLeaseReason}`,
      )
    assert.ok(Math.max(...waitsMs) <= holdMs, `a request waited for ${Math.max(...waitsMs)} ms`)
  }
  const cut = (one: HarnessGateway, others: readonly HarnessGateway[] = all): void => {
    for (const { process } of others) network.cut(one.process.name, process.name)
  }
  const cutFromStore = (some: readonly HarnessGateway[]): void => {
    for (const { process } of some) store.partitioned.add(process.name)
  }
  const term = (): number => Math.max(...all.map(({ group }) => group?.status().term ?? 0))
  for (const { process } of all.slice(0, running)) {
    process.start()
    await pass(300 + 6 * roundTripMs)
  }
  await run(1_000 + 10 * roundTripMs, [])
  return { world, harness, waitsMs, all, disks, pass, run, assertServing, cut, cutFromStore, term }
}

for (const roundTripMs of [0, 80, 160])
  for (const gateways of [2, 3])
    test(`the loss of any of ${gateways} hosts holds reads for at most 3 s at a round trip of ${roundTripMs} ms`, async () => {
      for (const lost of [0, 1])
        for (const electionMs of [0, STORE_ELECTION_MS])
          for (const isSwitching of [false, true]) {
            const { world, harness, all, pass, run, assertServing, cut, cutFromStore } = await setup({
              gateways,
              roundTripMs,
            })
            const victim = all[lost] as HarnessGateway
            const others = all.filter((gateway) => gateway !== victim)
            const isClosed = (gateway: HarnessGateway): boolean => boundHead(gateway) === undefined
            if (isSwitching) harness.produceBlock()
            while (isSwitching && !others.some(isClosed)) await pass(0.1 + roundTripMs / 20)
            cut(victim)
            cutFromStore([victim])
            victim.process.pause()
            harness.store.electsUntilMs = world.scheduler.nowMs() + electionMs
            await run(4_500, others)
            await assertServing(others)
          }
    })

test('the loss of a host with the coordinator, the feed and the leader of the control store fails no read', async () => {
  for (let offsetMs = 0; offsetMs < 300; offsetMs += 20) {
    const { world, harness, waitsMs, all, pass, run, cut, cutFromStore } = await setup()
    await pass(offsetMs)
    for (const feed of harness.feeds) Object.assign(feed, { isStopped: true, isUnreachable: true })
    cut(all[0])
    cutFromStore([all[0]])
    harness.store.electsUntilMs = world.scheduler.nowMs() + STORE_ELECTION_MS
    await run(3_000, all.slice(1))
    await pass(8_000)
    assert.ok(Math.max(...waitsMs) <= HOLD_MS_MAX, `after ${offsetMs} ms`)
  }
})

test('the crash of a gateway that is not the coordinator does not hold reads at the others', async () => {
  for (let offsetMs = 0; offsetMs < 300; offsetMs += 60) {
    const { all, pass, run, assertServing } = await setup({ gateways: offsetMs % 120 === 0 ? 2 : 3 })
    await pass(offsetMs)
    all[1].process.kill('is killed')
    await run(2_500)
    await assertServing([all[0]], 10)
  }
})

test('without the control store for a minute, no read fails and the head advances', async () => {
  const { all, run, assertServing, cutFromStore } = await setup()
  cutFromStore(all)
  await run(60_000)
  await assertServing(all, 10)
  assert.ok(all.every((gateway) => isReady(gateway) && !gateway.group?.status().isStoreReachable))
})

test('without the control store, the group resumes after a pause of any gateway, and despite a broken path', async () => {
  const { world, harness, all, run, assertServing, cut, term } = await setup()
  harness.store.electsUntilMs = world.scheduler.nowMs() + 60_000
  for (const gateway of all) {
    gateway.process.pause()
    await run(2_500)
    gateway.process.resume()
    await run(500)
    await assertServing()
  }
  cut(all[0], [all[1]])
  await run(3_000)
  await assertServing()
  assert.equal(term(), 1)
})

test('a gateway that has stopped being a voter returns without the control store', async () => {
  const { world, harness, all, run, assertServing } = await setup()
  all[1].process.pause()
  while (all[0].group?.status().voters.length === 3) await run(STEP_MS, [])
  harness.store.electsUntilMs = world.scheduler.nowMs() + 60_000
  await run(2_000, [])
  all[1].process.resume()
  await run(1_000)
  await assertServing()
})

for (const roundTripMs of [0, 80])
  for (const gateways of [2, 3, 6])
    test(`without the control store, any of ${gateways} gateways may stop, at a round trip of ${roundTripMs} ms`, async () => {
      for (const stopped of [[0], [1], [0, 1], [0, 1, 2]].filter(({ length }) => length < gateways)) {
        const { all, run, assertServing, cutFromStore } = await setup({ gateways, roundTripMs })
        const others = all.filter((_, i) => !stopped.includes(i))
        cutFromStore(all)
        for (const i of stopped) all[i]?.process.stop()
        await run(4_000, others)
        await assertServing(others, 10 + 12 * roundTripMs)
      }
    })

for (const gateways of [1, 2, 3])
  for (const how of ['stop', 'kill'] as const)
    test(`without the control store, each of ${gateways} gateways returns after a ${how}, twice`, async () => {
      const { harness, all, run, assertServing, cutFromStore } = await setup({ gateways })
      cutFromStore(all)
      for (const gateway of [...all, ...all]) {
        const others = all.filter((other) => other !== gateway)
        gateway.process[how]('is killed')
        await run(gateways === 3 ? 4_000 : 500, others)
        for (const other of others) assert.ok(isReady(other), `${other.process.name} stays ready`)
        gateway.process.start()
        await run(3_000, others)
        await assertServing(all, how === 'stop' ? 10 : 6_000)
      }
      harness.store.partitioned.clear()
      await run(2_000)
      assert.equal(all[0].group?.status().voters.length, gateways)
      await assertServing(all, 6_000)
    })

test('without the control store, a group returns after a power cut, and after a stop of all gateways', async () => {
  const { all, run, assertServing, cutFromStore } = await setup()
  cutFromStore(all)
  for (const how of ['kill', 'stop'] as const) {
    for (const { process } of all) process[how]('loses power')
    await run(3_500, [])
    for (const { disk } of all) disk?.crash()
    for (const { process } of all) process.start()
    await run(3_000, [])
    await assertServing()
  }
})

test('a gateway that has left starts no term when it returns and alone reaches the control store', async () => {
  for (const [index, fault] of [[0], [1], [1, 'full'], [1, 'read-only']] as const) {
    const { harness, all, disks, run, assertServing, cut, cutFromStore, term } = await setup()
    const others = all.toSpliced(index, 1)
    cutFromStore(all)
    all[index].process.stop()
    await run(1_000, others)
    cut(all[index])
    harness.store.partitioned.delete(all[index].process.name)
    if (fault) disks.set(all[index], fault)
    all[index].process.start()
    await run(5_000, others)
    all[index].process.killAndRestart('is killed')
    await run(8_000, others)
    await assertServing(others, 10)
    assert.equal(term(), 1)
  }
})

test('a gateway can join while the disk of the coordinator is read-only, or that of the only one was', async () => {
  for (const running of [2, 1]) {
    const { all, disks, run, assertServing } = await setup({ gateways: running + 1, running })
    disks.set(all[0], 'read-only')
    all[running]?.process.start()
    await run(4_000, all.slice(0, running))
    if (running === 1) disks.clear()
    await run(2_000, all.slice(0, running))
    await assertServing()
  }
})

test('without the control store, a coordinator with a read-only disk stays', async () => {
  const { all, disks, run, assertServing, cutFromStore } = await setup()
  cutFromStore(all)
  disks.set(all[0], 'read-only')
  await run(2_000)
  all[2].process.stop()
  await run(3_000, all.slice(0, 2))
  await assertServing(all.slice(0, 2))
})

test('a voter whose disk has filled up does not promise to the term that it had replaced', async () => {
  const { harness, all, disks, run, cut, cutFromStore } = await setup({ gateways: 2, running: 1 })
  all[1].process.start()
  await run(2_000, [])
  disks.set(all[1], 'full')
  cut(all[0])
  cutFromStore([all[0]])
  await run(5_000, [all[1]])
  assert.equal(harness.coordinator()?.process.name, 'gateway2')
  cutFromStore(all)
  all[1].process.killAndRestart('is killed')
  disks.clear()
  harness.network.healAll()
  await run(5_000)
  assert.equal(harness.coordinator()?.process.name, undefined)
})

test('a gateway that restarts without its disk and the control store stops the group until the store is back', async () => {
  const { harness, all, run, assertServing, cutFromStore } = await setup()
  cutFromStore(all)
  all[1].disk = undefined
  all[1].process.killAndRestart('is killed')
  await run(5_500, [])
  assert.equal(
    all[2].group?.status().noLeaseReason,
    'the coordinator gateway1 at 127.0.0.1:1 has lost contact with gateway2, and the control store does not respond',
  )
  harness.store.partitioned.clear()
  await run(1_000)
  await assertServing()
})

test('a new gateway that alone reaches the control store starts no term', async () => {
  const { all, run, assertServing, cut, cutFromStore, term } = await setup({ running: 2 })
  const [first, second, newcomer] = all
  cutFromStore([first, second])
  cut(newcomer)
  newcomer.process.start()
  await run(10_000, [first, second])
  await assertServing([first, second], 10)
  assert.deepEqual([term(), newcomer.group?.served()], [1, undefined])
})

test('a second gateway with the same id starts no term while the coordinator reaches the control store', async () => {
  const { all, run, assertServing, cut, term } = await setup({ running: 2 })
  all[2].settings = { id: 'gateway1' }
  cut(all[2])
  all[2].process.start()
  await run(10_000, all.slice(0, 2))
  await assertServing(all.slice(0, 2), 10)
  assert.equal(term(), 1)
})

test('a coordinator has time to clear the doubt of a gateway that could replace it at once', async () => {
  for (let offsetMs = 0; offsetMs < 300; offsetMs += 60) {
    const { all, pass, run, cut, cutFromStore, harness, term } = await setup({ running: 2 })
    all[2].settings = { id: 'gateway1' }
    cut(all[2])
    cutFromStore([all[2]])
    await pass(offsetMs)
    all[2].process.start()
    // Until the promises that it may have forgotten have expired, a new gateway starts no term anyway.
    await run(2_000, [])
    harness.store.partitioned.clear()
    await run(5_000, all.slice(0, 2))
    assert.equal(term(), 1, `after ${offsetMs} ms`)
  }
})

test('a gateway that has seen the coordinator run does not take it for its own earlier incarnation', async () => {
  for (const sign of ['heartbeat', 'cleared doubt']) {
    const { all, run, cut, cutFromStore, term } = await setup({ running: 1 })
    all[1].settings = { id: 'gateway1' }
    if (sign === 'heartbeat') cutFromStore([all[0]])
    else cut(all[1])
    all[1].process.start()
    await run(3_000, [])
    cut(all[1])
    cutFromStore([all[0]])
    await run(8_000, all.slice(0, 2))
    assert.equal(term(), 1, sign)
  }
})

test('long ids that differ only at the end belong to different gateways', async () => {
  const { all, run, cut, cutFromStore, term } = await setup({ running: 0 })
  for (const [i, gateway] of all.entries()) gateway.settings = { id: `${'long-'.repeat(12)}${i}` }
  all[0].process.start()
  await run(1_000, [])
  cut(all[1])
  cutFromStore([all[0]])
  all[1].process.start()
  await run(8_000, all.slice(0, 2))
  assert.equal(term(), 1)
})

test('a group whose control store was replaced stops, because new gateways form a group in the other one', async () => {
  for (const noticing of [0, 1]) {
    const { harness, all, run, cutFromStore } = await setup()
    cutFromStore(all)
    harness.store.replaced.add(all[noticing]?.process.name ?? '')
    await run(4_000, [])
    assert.ok(all.every(({ group }) => group?.status().hasLease === false))
    assert.match(all[noticing]?.group?.status().noLeaseReason ?? '', /restart this gateway/)
  }
})

test('a voter replaces a coordinator that has lost both the control store and another voter', async () => {
  const { all, run, assertServing, cutFromStore } = await setup()
  cutFromStore([all[0]])
  all[2].process.kill('is killed')
  await run(5_000, all.slice(0, 2))
  await assertServing(all.slice(0, 2))
})

test('the last of three gateways carries on, whether or not it was the coordinator', async () => {
  for (const last of [0, 1]) {
    const { all, run, assertServing } = await setup()
    for (const [i, { process }] of all.entries()) if (i !== last) process.kill('is killed')
    await run(4_000)
    await assertServing(all.slice(last, last + 1))
  }
})

test('a group recovers by itself when it is killed and restarted, or replaced at once or one by one', async () => {
  const { all, run, assertServing } = await setup({ gateways: 6, running: 3 })
  const old = all.slice(0, 3)
  const fresh = all.slice(3)
  for (const { process } of old) process.kill('is killed')
  for (const { process } of old.slice(1)) process.start()
  await run(4_000, [])
  await assertServing(old.slice(1))
  for (const { process } of old) process.stop()
  await run(500, [])
  for (const { process } of fresh) process.start()
  await run(3_000, [])
  await assertServing(fresh)
  for (const [i, { process }] of fresh.entries()) {
    old[i]?.process.start()
    await run(500, fresh.slice(i + 1))
    process.stop()
    await run(500, [...old.slice(0, i + 1), ...fresh.slice(i + 1)])
  }
  await assertServing(old, 600)
})

test('a new gateway names the voters that are gone, and takes over after drover switch --force', async () => {
  const { world, harness, all, run, assertServing } = await setup({ running: 2 })
  for (const { process } of all.slice(0, 2)) process.kill('is killed')
  all[2].process.start()
  await run(7_000, [])
  assert.match(world.trace.lines().join(), /gateway\/voters-gone/)
  assert.match(
    all[2].group?.status().noLeaseReason ?? '',
    /^only gateway1 at .*, gateway2 at .*drover switch --force$/,
  )
  void harness.requestFeedSwitch({ isForced: true })
  await run(2_000, [])
  await assertServing([all[2]])
})

for (const roundTripMs of [0, 160]) {
  test(`a coordinator that most gateways cannot reach gives way once, at a round trip of ${roundTripMs} ms`, async () => {
    const { harness, all, run, assertServing, cut, term } = await setup({ roundTripMs })
    for (let i = 0; i < 4; i++) {
      cut(all[0])
      await run(i === 0 ? 8_000 : 2_000, all.slice(1))
      harness.network.healAll()
      await run(1_000, all.slice(1))
    }
    await run(3_000, all.slice(1))
    await assertServing(all, 1_500)
    assert.equal(term(), 2)
  })

  test(`a gateway that cannot reach the coordinator is served through another, at a round trip of ${roundTripMs} ms`, async () => {
    const { harness, all, run, assertServing, cut, term } = await setup({ roundTripMs })
    cut(all[0], [all[1]])
    await run(6_000)
    await assertServing()
    assert.match(all[1].group?.status().relay ?? '', /^gateway3/)
    harness.network.healAll()
    await run(3_000)
    assert.deepEqual([term(), all[1].group?.status().relay], [1, null])
  })
}

for (const gateways of [2, 3])
  test(`a coordinator of ${gateways} gateways whose port is closed gives way, and follows its successor`, async () => {
    const { all, run, assertServing, term } = await setup({ gateways, running: 1 })
    for (const { process } of all.slice(1)) {
      all[0].refuses.add(process.name)
      process.start()
    }
    await run(12_000, [])
    await assertServing()
    assert.equal(term(), 2)
  })

test('a coordinator gives way to gateways that it lost one after the other', async () => {
  const { harness, all, run, assertServing, cut, term } = await setup()
  cut(all[1])
  await run(3_000, [])
  cut(all[2])
  await run(3_000, [])
  assert.equal(term(), 1, 'gateways that do not reach each other would do no better')
  harness.network.heal('gateway2', 'gateway3')
  await run(6_000, [])
  await assertServing(all.slice(1))
  assert.equal(term(), 2)
})

test('a coordinator that is often late for most gateways gives way', async () => {
  const { harness, all, pass, run, assertServing, cut, term } = await setup()
  for (let i = 0; i < 6; i++) {
    cut(all[0])
    harness.produceBlock()
    await pass(400)
    harness.network.healAll()
    await run(1_000)
  }
  await assertServing()
  assert.equal(term(), 2)
})

for (const slowMs of [500, 750, 900, 1_200])
  test(`a voter whose round trip grows to ${slowMs} ms does not stall the head`, async () => {
    const { harness, all, pass, run, term } = await setup()
    const { topology } = harness.network
    const [coordinator, near, far] = all
    for (const { process } of all)
      topology.place(process.name, { name: process.name, zone: process === far.process ? 'far' : 'near' })
    for (; topology.roundTripMs < slowMs; topology.roundTripMs += 50) await run(500, [])
    await run(10_000, [])
    harness.produceBlock()
    await pass(200 + slowMs)
    assert.equal(near.group?.served()?.head.hash, harness.chain.headAt(0).head.hash)
    assert.deepEqual([coordinator.group?.status().voters.length, term()], [3, 1])
  })

test('at a round trip of 80 ms, over 90 % of reads do not wait for the coordinator', async () => {
  const { waitsMs, all, run, assertServing, term } = await setup({ roundTripMs: 80 })
  await run(20_000)
  await assertServing(all, 100)
  assert.ok(waitsMs.filter((ms) => ms > 0).length < 0.07 * waitsMs.length)
  assert.equal(term(), 1)
})

for (const roundTripMs of [0, 160])
  test(`with 5 % packet loss at a round trip of ${roundTripMs} ms, no read fails and the term stays`, async () => {
    const { world, harness, all, run, assertServing, term } = await setup({ roundTripMs })
    const { random, scheduler } = world
    const untilMs = scheduler.nowMs() + 30_000
    // A lost packet blocks its connection until it is retransmitted. A path carries about 30 packets per second.
    const stall = (a: string, b: string): void =>
      void scheduler.after(random.unit() * 1_300, undefined, () => {
        harness.network.cut(a, b)
        scheduler.after((200 + roundTripMs) * (random.chance(0.05) ? 3 : 1), undefined, () => {
          harness.network.heal(a, b)
          if (scheduler.nowMs() < untilMs) stall(a, b)
        })
      })
    for (const [i, { process }] of all.entries()) stall(process.name, `gateway${((i + 1) % all.length) + 1}`)
    await run(33_000)
    await assertServing(all, 1_500)
    assert.equal(term(), 1)
  })
