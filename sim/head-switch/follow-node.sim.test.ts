import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import { createWorld } from '#sim/world/world.ts'
import { createDriver } from '#test/sim/runner/in-process.ts'
import { GroupHarness, type HarnessGateway } from './harness.ts'
import { CALLS_MAX, nodeAt } from './nodes.ts'

const drive = createDriver()

/** Starts a group with its real timers beside one node. The gateway that starts first is the coordinator. */
async function setup(seed = 1) {
  const world = createWorld(seed, 'short')
  const harness = new GroupHarness(world, { leaseMs: 1_000 })
  harness.store.isCompacted = false // C9 must hold without C10
  const feed = harness.addFeed()
  /** Produces a block and sends requests each second. Returns from where each running gateway has the newest block. */
  const run = async (seconds: number): Promise<string> => {
    for (let i = 0; i < seconds; i++) {
      harness.produceBlock()
      harness.nodes = [nodeAt('a', harness.chain.headAt(0), harness.chain)]
      for (const gateway of harness.gateways) void harness.request(gateway)
      const untilMs = world.scheduler.nowMs() + 1_000
      world.scheduler.after(1_000, undefined, () => {})
      await drive(() => world.scheduler.turn(untilMs))
    }
    assert.equal(world.violation(), undefined)
    const sources = harness.gateways.flatMap(({ group }) => {
      if (group === undefined) return []
      if (group.served()?.head.hash !== harness.chain.headAt(0).head.hash) return 'behind'
      return isNodeHead(group.served()) ? 'node' : 'feed'
    })
    return [...new Set(sources)].join()
  }
  for (const gateway of harness.gateways) {
    gateway.settings = { failoverMs: 5_000 }
    gateway.process.start()
    await run(1)
  }
  assert.equal(await run(1), 'feed')
  feed.isStopped = true
  return { harness, feed, run, coordinator: harness.gateways[0] as HarnessGateway }
}

test('a group follows the node and returns without the control store, and in one term', async () => {
  const { harness, feed, run, coordinator } = await setup()
  for (const { process } of harness.gateways) harness.store.partitioned.add(process.name)
  assert.deepEqual([await run(5), await run(1)], ['behind', 'node'])
  feed.isStopped = false
  assert.deepEqual([await run(1), harness.coordinator()], ['feed', coordinator])
})

test('the load of all gateways together holds the head', async () => {
  const { harness, run, coordinator } = await setup()
  harness.load = CALLS_MAX / 4
  assert.deepEqual([await run(12), coordinator.group?.status().term], ['behind', 1])
  harness.load = CALLS_MAX / 8
  assert.equal(await run(1), 'node')
})

test('a coordinator that reaches no node gives way', async () => {
  const { run, coordinator } = await setup()
  coordinator.lacksNodes = true
  assert.equal(await run(10), 'node')
})

for (const seed of [2, 3, 4])
  test(`the head follows in time if the coordinator is the first to lose all replicas (seed ${seed})`, async () => {
    const { harness, feed, run, coordinator } = await setup(seed)
    coordinator.lost.add(feed)
    await run(1)
    for (const { lost } of harness.gateways) lost.add(feed)
    assert.equal(await run(5), 'node')
  })

test('the next coordinator goes on from the node head', async () => {
  const { run, coordinator } = await setup()
  await run(8)
  coordinator.process.kill('is killed')
  assert.equal(await run(3), 'node')
})

test('a group that restarts does not return to the end of the feed, even without a node', async () => {
  const { harness, run } = await setup()
  await run(9)
  for (const gateway of harness.gateways) {
    gateway.lacksNodes = true
    gateway.process.killAndRestart('is killed')
  }
  assert.equal(await run(8), 'behind')
  for (const gateway of harness.gateways) gateway.lacksNodes = false
  assert.equal(await run(3), 'node')
})

test('a group that restarts without any replica serves within 3 s', async () => {
  const { harness, feed, run } = await setup()
  for (const { process, lost } of harness.gateways) {
    lost.add(feed)
    process.kill('is killed')
  }
  await run(1)
  for (const { process } of harness.gateways) process.start()
  assert.equal(await run(3), 'node')
})

test('a group that follows the node fails over to a feed that works', async () => {
  const { harness, run } = await setup()
  await run(7)
  const { name } = harness.addFeed()
  assert.deepEqual([await run(8), harness.lastServed?.feed], ['feed', name])
})
