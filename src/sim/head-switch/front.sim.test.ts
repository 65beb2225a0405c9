import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SWITCHED } from '#gateway/group/store.ts'
import type { FrontSettings } from '#gateway/group/options.ts'
import { lifeIn } from '#sim/control/run-seed.ts'
import { createWorld } from '#sim/world/world.ts'
import { hostHere } from '#test/sim/runner/run-here.ts'
import { GRANT_MS, Stage, type StageGateway } from './stage.ts'

const host = hostHere()
const STEP_MS = GRANT_MS / 4

/**
 * Starts a gateway group that serves the first of two feeds. The gateway that starts first is the
 * coordinator.
 */
async function rig(settings: Partial<FrontSettings> = {}, ofFirst = settings) {
  const world = createWorld(1, 'short')
  const stage = new Stage(world)
  const [coordinator, second, third] = stage.gateways as [StageGateway, StageGateway, StageGateway]
  const feeds = [stage.addFeed(), stage.addFeed()] as const
  const pass = async (ms: number): Promise<void> => {
    const untilMs = world.scheduler.nowMs() + ms
    world.scheduler.after(ms, undefined, () => {})
    await host(() => world.scheduler.turn(untilMs))
  }
  const done = async <T>(work: Promise<T>): Promise<T> => {
    let isDone = false
    void work.then(() => (isDone = true))
    await host(() => !isDone && world.scheduler.turn(100 * GRANT_MS))
    return work
  }
  /** Produces blocks and sends requests to every running gateway for this many lease durations. */
  const run = async (grants: number): Promise<void> => {
    for (let ms = 0; ms < grants * GRANT_MS; ms += STEP_MS) {
      stage.block()
      for (const gateway of stage.gateways) if (!gateway.process.isPaused()) void stage.ask(gateway)
      await pass(STEP_MS)
    }
    await pass(STEP_MS)
    assert.equal(world.violation(), undefined)
  }
  const isAtTip = ({ front }: StageGateway): boolean =>
    front?.served()?.head.hash === stage.chain.headAt(0).head.hash
  for (const gateway of stage.gateways) {
    gateway.settings = gateway === coordinator ? ofFirst : settings
    gateway.process.start()
    await pass(GRANT_MS)
  }
  await run(1)
  const isolate = ({ process: { name } }: StageGateway): void => {
    stage.store.cutOff.add(name)
    for (const { process } of stage.gateways) stage.network.cut(name, process.name)
  }
  const stored = () => done(stage.stored())
  return { world, stage, coordinator, second, third, feeds, pass, done, run, isAtTip, isolate, stored }
}

test('new blocks and read leases cause no control store writes', async () => {
  const { stage, run, stored, isAtTip } = await rig()
  const { revision } = await stored()
  await run(5)
  assert.equal((await stored()).revision, revision)
  assert.ok(stage.gateways.every(isAtTip))
})

for (const who of ['coordinator', 'second'] as const)
  for (const [deed, grants] of [
    ['kill', 2],
    ['pause', 2],
    ['stop', 0.25],
  ] as const)
    test(`after a ${deed} of the ${who} gateway no request fails, and the head advances within ${grants} lease durations`, async () => {
      const { stage, run, pass, third, isAtTip, ...gateways } = await rig()
      gateways[who].process[deed]('is killed')
      await pass(20)
      await run(grants)
      assert.ok(isAtTip(third))
      assert.equal(stage.counts.refusals, 0)
    })

test('a gateway partitioned from the coordinator rejects requests and is not ready, but does not depose it', async () => {
  const { stage, coordinator, second, third, run, done, stored, isAtTip } = await rig()
  stage.network.cut(coordinator.process.name, second.process.name)
  await run(6)
  assert.equal(await done(stage.ask(second)), undefined)
  assert.deepEqual([second.front?.isReady(), third.front?.isReady(), isAtTip(third)], [false, true, true])
  assert.equal((await stored()).record?.term, 1)
})

test('a gateway that delayed two head switches cannot delay another, and still serves requests', async () => {
  const { stage, second, third, run, isAtTip } = await rig()
  const moved: boolean[] = []
  for (let i = 0; i < 3; i++) {
    second.process.pause()
    await run(0.25)
    moved.push(isAtTip(third))
    second.process.resume()
    await run(1)
  }
  assert.deepEqual([moved, stage.counts.refusals], [[false, false, true], 0])
})

test('a coordinator resigns when its replicas are stalled', async () => {
  const { stage, coordinator, third, run, isAtTip } = await rig()
  coordinator.isLagging = true
  await run(4)
  assert.notEqual(stage.coordinator(), coordinator)
  assert.ok(isAtTip(third))
})

test('a new coordinator with lagging replicas serves nothing until they reach the end of the feed', async () => {
  const { stage, coordinator, second, third, run, done, isolate, isAtTip } = await rig()
  third.isLagging = true
  isolate(third)
  await run(3)
  for (const { process } of [coordinator, second]) process.kill('is killed')
  stage.store.cutOff.clear()
  await run(4)
  assert.equal(await done(stage.ask(third)), undefined)
  third.isLagging = false
  await run(3)
  assert.ok(isAtTip(third))
})

test('a new coordinator waits for the longer leases of its predecessor to expire', async () => {
  const { coordinator, third, run, isolate, isAtTip } = await rig({}, { leaseDurationMs: 5 * GRANT_MS })
  isolate(coordinator)
  await run(0)
  await run(9)
  assert.ok(isAtTip(third))
})

test('a wall clock jump invalidates the read lease', async () => {
  const { second } = await rig()
  const bind = () => second.front?.bind(second.process.life()?.clock.nowMs() ?? 0, 0)
  assert.ok(bind())
  second.process.setClock(1, 5_000)
  assert.equal(bind(), undefined)
})

test('the gateway group recreates a deleted head record', async () => {
  const { world, stage, run, done, isAtTip } = await rig()
  await done(stage.store.client(lifeIn(world, 'careless')).write([{ key: 'fronts/main/head', value: null }]))
  await run(3)
  assert.ok(stage.gateways.every(isAtTip))
})

test('with session consistency a gateway serves its own heads, and marks them, while the control store is down', async () => {
  const { stage, second, run, done, isAtTip } = await rig({ consistency: 'session' })
  const isMarked = async (): Promise<boolean> => 'isOwn' in ((await done(stage.ask(second))) as object)
  for (const { process } of stage.gateways) stage.store.cutOff.add(process.name)
  await run(4)
  assert.deepEqual([await isMarked(), isAtTip(second), second.front?.isReady()], [true, true, true])
  stage.store.cutOff.clear()
  await run(3)
  assert.deepEqual([await isMarked(), isAtTip(second), stage.counts.refusals], [false, true, 0])
})

test('a resumed gateway requests a read lease before falling back to its own head', async () => {
  const { world, stage, second, run, done } = await rig({ consistency: 'session' })
  second.process.pause()
  await run(4)
  const answer = stage.ask(second)
  second.process.resume()
  assert.deepEqual(await done(answer), stage.shown)
  assert.doesNotMatch(world.trace.lines().join(), /gateway\/no-lease/)
})

test('a feed switch waits for the target feed to reach the served head, and survives a restart of all gateways', async () => {
  const { stage, feeds, run, done, stored } = await rig()
  feeds[1].isStopped = true
  await run(2)
  await done(stage.order({ generation: 2 }))
  await run(1)
  assert.equal((await stored()).order?.answer, 'herd/2 has not reached the served block')
  feeds[1].isStopped = false
  await run(2)
  assert.deepEqual([(await stored()).order?.answer, stage.counts.refusals], [SWITCHED, 0])
  for (const { process } of stage.gateways) process.killAndRestart('is killed')
  await run(6)
  assert.ok(stage.gateways.every(({ front }) => front?.served()?.feed === 'herd/2'))
})

test('the served head does not advance while a feed switch is being written', async () => {
  const { stage, feeds, run, pass, done } = await rig({ leaseDurationMs: 2_000, failoverMs: 0 })
  feeds[1].isStopped = true
  await done(stage.order({ generation: 2 }))
  const compared = stage.shown?.head
  stage.store.delayMsMax = 150
  await pass(400)
  await run(8)
  assert.deepEqual([stage.shown?.feed, stage.shown?.head], ['herd/2', compared])
})

test('a feed switch waits for a gateway that is not connected to the target feed', async () => {
  const { stage, second, feeds, pass, done, stored } = await rig()
  const { name } = stage.feeds.pop() as (typeof feeds)[1]
  second.front?.take({ kind: 'lost', id: name }, name)
  await pass(70)
  await done(stage.order({ generation: 2 }))
  await pass(30)
  assert.match((await stored()).order?.answer ?? '', /^gateway2.* is not connected/)
})

test('a feed recreated under the same name is served only after a forced switch', async () => {
  const { world, stage, feeds, run, done, isAtTip } = await rig({ failoverMs: 0 })
  await run(6)
  feeds[0].head = stage.chain.headAt(1)
  for (const { front } of stage.gateways) front?.take({ kind: 'lost', id: 'herd/1' }, 'herd/1')
  await run(3)
  assert.ok(stage.gateways.every(({ front }) => !front?.isReady()))
  assert.match(world.trace.lines().join(), /gateway\/feed-missing/)
  await done(stage.order({ generation: 1, isForced: true }))
  await run(1)
  assert.ok(stage.gateways.every(isAtTip))
})

test('the group fails over to the other feed when the masters of the served feed are down', async () => {
  const { stage, feeds, run, isAtTip } = await rig()
  feeds[0].isStopped = true
  await run(3)
  assert.ok(stage.gateways.every(isAtTip))
  assert.deepEqual([stage.counts.switches, stage.counts.refusals], [1, 0])
})

test('the group fails over from a feed that keeps falling behind, but not from one with a small constant lag', async () => {
  const { stage, feeds, run, third } = await rig({ failoverMs: 3 * GRANT_MS })
  const [served] = feeds
  const heads = [served.head]
  served.isStopped = true
  const follow = async (pick: () => typeof served.head | undefined): Promise<void> => {
    for (let i = 0; i < 12; i++) {
      await run(0.25)
      heads.push(stage.chain.headAt((heads.at(-1)?.position ?? 0) + 1))
      served.head = pick() ?? served.head
    }
  }
  await follow(() => heads.splice(0, heads.length - 1).at(-1))
  assert.equal(stage.counts.switches, 0)
  let turns = 0
  for (let i = 0; i < 3; i++) await follow(() => (turns++ % 3 === 0 ? heads.shift() : undefined))
  assert.equal(third.front?.served()?.feed, 'herd/2')
})

test('a feed that follows another chain is served only after a forced switch', async () => {
  const { stage, feeds, run, pass, done, stored } = await rig()
  for (const feed of [...feeds, stage.addFeed(stage.chain.foreignHead())]) feed.isStopped = true
  await done(stage.order({ generation: 3 }))
  await run(4)
  assert.match((await stored()).order?.answer ?? '', /follows another chain/)
  await done(stage.order({ generation: 3, isForced: true }))
  await pass(GRANT_MS)
  assert.equal(stage.shown?.feed, 'herd/3')
})

test('a coordinator not connected to the standby feed leaves the failover to another gateway', async () => {
  const { coordinator, third, feeds, run, isAtTip } = await rig()
  coordinator.lost.add(feeds[1])
  feeds[0].isStopped = true
  await run(6)
  assert.ok(isAtTip(third))
})

test('the group does not fail over when only the coordinator has lost the served feed', async () => {
  const { stage, coordinator, feeds, pass } = await rig()
  coordinator.lost.add(feeds[0])
  await pass(6 * GRANT_MS)
  assert.deepEqual([stage.counts.switches, stage.coordinator() === coordinator], [0, false])
})

test('the group fails over from a feed without an index, and does not switch back to it', async () => {
  const { stage, feeds, run, done } = await rig()
  feeds[0].holds = 'state'
  await run(3)
  await done(stage.order({ generation: 1 }))
  await run(3)
  assert.deepEqual([stage.shown?.feed, stage.counts.switches], ['herd/2', 1])
})

for (const failoverMode of ['safe', 'unclean'])
  test(`after the loss of a site, --failover-mode ${failoverMode} ${failoverMode === 'unclean' ? 'fails over' : 'waits'}`, async () => {
    const { stage, coordinator, third, feeds, run, isAtTip } = await rig({ failoverMode })
    coordinator.process.kill('is killed')
    for (const { lost, process } of stage.gateways) {
      lost.add(feeds[0])
      stage.store.cutOff.add(process.name)
    }
    await run(2)
    stage.store.cutOff.clear()
    await run(5)
    assert.equal(isAtTip(third), failoverMode === 'unclean')
  })

test('restoring the control store to before a feed switch does not revert to the old feed', async () => {
  const { stage, coordinator, third, feeds, run, done, stored, isAtTip } = await rig({ failoverMs: 0 })
  const { record } = await stored()
  assert.ok(record)
  feeds[0].isStopped = true
  await done(stage.order({ generation: 2 }))
  await run(2)
  coordinator.process.kill('is killed')
  for (const { process } of stage.gateways) stage.store.cutOff.add(process.name)
  await run(2)
  assert.ok(await done((await stored()).writeRecord(record)))
  stage.store.cutOff.clear()
  await run(4)
  assert.ok(isAtTip(third))
})

test('restarted gateways do not lower the finalized block', async () => {
  const { stage, feeds, pass, third } = await rig({ failoverMs: 0 })
  const { head } = feeds[0]
  feeds[0].head = { ...head, position: head.position + 1, finalized: { ...head.finalized, number: 0 } }
  for (const { process } of stage.gateways) {
    process.killAndRestart('is killed')
    await pass(6 * GRANT_MS)
  }
  assert.equal(third.front?.served()?.position, head.position)
})

test('a correction at the served position propagates to all gateways', async () => {
  const { stage, feeds, pass } = await rig()
  const { head } = feeds[0]
  feeds[0].head = { ...head, safe: head.finalized }
  await pass(2 * GRANT_MS)
  for (const { front } of stage.gateways) assert.deepEqual(front?.served()?.safe, head.finalized)
})
