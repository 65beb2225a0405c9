/**
 * The first master to prove a block publishes it, and only that one. These tests decide when each node gets each
 * block, and measure in virtual time from the first arrival until fork choice has moved the head.
 */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { createPublishedOnceChecker } from '#sim/checker/published-once.ts'
import { createBlockBuilder } from '#sim/client/block-builder.ts'
import { Consensus, SHORT_HISTORY } from '#sim/client/consensus.ts'
import { createGenesis } from '#sim/client/genesis.ts'
import { RETAINED_STATES } from '#sim/client/state-rpc.ts'
import { type ClusterOptions, createCluster } from '#sim/cluster/cluster.ts'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { replayForkChoice } from '#sim/expected/decisions.ts'
import { createNetwork } from '#sim/net/network.ts'

const BLOCK_MS = 1_000
const BLOCKS = 10
const LATE_MS = 200
const NEVER_MS = 1e9
const DELAY_RATIO_MAX = 1.2
const FRAMES_PER_BLOCK_MAX = 1.1

const exactly = (ms: number) => ({ min: ms, max: ms })

/** By how much a master's node gets a block late. */
type Lateness = (isLeader: boolean, master: number, block: number) => number
const TOGETHER: Lateness = () => 0
const LEADER_LATE: Lateness = (isLeader) => (isLeader ? LATE_MS : 0)
const LEADER_FIRST: Lateness = (isLeader) => (isLeader ? 0 : LATE_MS)
/** Makes each master the leader in turn, before a block that the nodes get together. */
const IN_TURNS: Lateness = (_, master, block) => (block % 4 === 2 * master ? LATE_MS : 0)

async function start(
  t: TestContext,
  options: Partial<ClusterOptions> = {},
  chances = { reorg: 0, split: 0 },
) {
  const { world, incarnation } = createSimFixture(t)
  const { masters = 2 } = options
  const network = createNetwork(world)
  const builder = createBlockBuilder(createGenesis())
  const depths = { ...SHORT_HISTORY, initialBlocks: 8 }
  const chain = { blockMs: BLOCK_MS, clients: masters, ...chances, missed: 0, finalize: 0.3, depths }
  const consensus = new Consensus(chain, builder, world)
  let lateness = TOGETHER
  let slot = Promise.withResolvers<void>()
  const setImportDelay = (i: number, ms: number) =>
    Object.assign(cluster.clients[i]?.client.faults ?? {}, { importDelayMs: exactly(ms) })
  // These two listeners enclose those of the nodes, so that no repeated update delivers a block early.
  consensus.onUpdate((i) =>
    setImportDelay(i, lateness(readFeed().leader() === `master-${i}`, i, consensus.highest())),
  )
  const cluster = createCluster(
    {
      ...{ gateways: 0, masters, replicas: 0, streams: 1, isProduction: false, followNode: 'never' },
      ...{ heartbeatMs: 1_000, partBytesMax: 900_000, horizonBlocks: 9, localStores: [] },
      ...{ dishonesty: undefined, tries: undefined, offers: undefined },
      ...{ isAttached: true, dropsBlocks: false, losesPower: false, requestTimeMaxMs: 30_000 },
      ...options,
    },
    { world, network, consensus, builder },
  )
  consensus.onUpdate((i) => {
    setImportDelay(i, NEVER_MS)
    slot.resolve()
  })

  const machine = createFeedMachine()
  const frames: string[] = []
  const movedMs = new Map<string, number>()
  let next = 0
  function readFeed() {
    for (const { position, bytes } of cluster.monitor.records().slice(next)) {
      const record = decodeRecord(bytes)
      if (record.body.kind === 'framePart') frames.push(record.body.block.hash)
      for (const effect of machine.step(next++, record))
        if (effect.kind === 'headMoved')
          movedMs.set(effect.to.hash, cluster.monitor.readableMs(position) ?? NaN)
    }
    return machine
  }

  /** Lets some blocks pass, and returns their median delay and the frames for each. */
  async function run(given: Lateness, blocks = BLOCKS) {
    lateness = given
    const from = frames.length
    const delaysMs: number[] = []
    for (let i = 0; i < blocks; i++) {
      slot = Promise.withResolvers()
      await slot.promise
      const startMs = world.scheduler.nowMs()
      await incarnation.clock.sleep(0.65 * BLOCK_MS) // just less than the shortest slot
      readFeed()
      delaysMs.push((movedMs.get(consensus.canonical().head.hash) ?? Infinity) - startMs)
    }
    const decisions = replayForkChoice(cluster.monitor.records(), consensus.block)
    createPublishedOnceChecker({ world, network, consensus, cluster }).onEnd?.(decisions)
    assert.equal(world.violation(), undefined)
    const delayMs = delaysMs.toSorted((a, b) => a - b)[blocks >> 1] ?? NaN
    return { delayMs, frames: (frames.length - from) / new Set(frames.slice(from)).size }
  }

  function atMost(what: string, value: number, max: number): void {
    t.diagnostic(`${what}: ${value.toFixed(2)}`)
    assert.ok(value > 0 && value <= max, `${what} is ${value}, but must be at most ${max}`)
  }
  async function checkFrames(given = TOGETHER, blocks = BLOCKS): Promise<number> {
    const result = await run(given, blocks)
    atMost('frames per block', result.frames, FRAMES_PER_BLOCK_MAX)
    return result.delayMs
  }
  async function checkBoth(first = LEADER_FIRST): Promise<void> {
    await checkFrames()
    atMost('late ÷ first', (await checkFrames(LEADER_LATE)) / (await checkFrames(first)), DELAY_RATIO_MAX)
  }

  for (const { client } of cluster.clients) client.faults.responseDelayMs = { min: 5, max: 6 }
  cluster.start()
  consensus.start()
  await run(TOGETHER, 3)
  return { world, network, consensus, cluster, machine, run, atMost, checkFrames, checkBoth }
}

for (const masters of [2, 3])
  test(`the first of ${masters} masters publishes a block, and no other`, async (t) => {
    await (await start(t, { masters })).checkBoth()
  })

test('the first master publishes if an append takes longer than a proof', async (t) => {
  const { cluster, run, checkBoth } = await start(t)
  cluster.feedDisk.faults.opMs = exactly(10)
  await run(TOGETHER, 2)
  await checkBoth()
})

test('competing branches are published once, and the first master publishes after them', async (t) => {
  const { consensus, run, checkFrames, checkBoth } = await start(t, {}, { reorg: 0.3, split: 0.3 })
  for (const lateness of [TOGETHER, LEADER_LATE]) await checkFrames(lateness, 2 * BLOCKS)
  consensus.settle(BLOCK_MS)
  await run(TOGETHER, 3)
  await checkBoth()
})

test('the first master publishes after a gap', async (t) => {
  const { cluster, machine, run, checkBoth } = await start(t)
  const before = machine.startBlockNumber()
  for (const { process } of cluster.masters) process.pause()
  await run(TOGETHER, RETAINED_STATES + 4)
  for (const { process } of cluster.masters) process.resume()
  await run(TOGETHER, 2 * BLOCKS)
  assert.notEqual(machine.startBlockNumber(), before)
  await checkBoth()
})

test('a rolling upgrade publishes each block once, and claims add no delay', async (t) => {
  const { cluster, run, atMost, checkFrames, checkBoth } = await start(t)
  for (const { settings } of cluster.masters) settings.isWithoutClaims = true
  await run(TOGETHER, 2)
  const byRankMs = await checkFrames(LEADER_FIRST)
  assert.ok((await checkFrames(LEADER_LATE)) > 2 * byRankMs, 'the older release must wait for the leader')
  for (const { settings, process } of cluster.masters) {
    await checkFrames(IN_TURNS, 2 * BLOCKS)
    process.kill('is upgraded')
    settings.isWithoutClaims = false
    process.start()
    await checkFrames()
  }
  await checkBoth()
  atMost('with claims ÷ by rank', (await checkFrames(LEADER_FIRST)) / byRankMs, 1.1)
})

test('a master that gets blocks first but proves them slowly does not hold up a faster one', async (t) => {
  const { cluster, run, atMost, checkFrames } = await start(t)
  const beforeMs = await checkFrames()
  Object.assign(cluster.masters[0]?.settings ?? {}, { provingMs: LATE_MS })
  Object.assign(cluster.clients[0]?.client.faults ?? {}, { responseDelayMs: exactly(1) })
  await run(TOGETHER)
  atMost('beside a slow master ÷ before', (await checkFrames()) / beforeMs, DELAY_RATIO_MAX)
})
