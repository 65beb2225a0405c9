/** Runs masters in virtual time beside a model of geth, against each way in which a consensus client can behave. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { createBlockTime } from '#master/block-time.ts'
import { createClientCareTracker } from '#master/status/client-care-status.ts'
import { IDLE_MS, PROBE_MS, YIELD } from './catch-up-policy.ts'
import { type EngineCatchUpParts, runEngineCatchUp } from './engine-catch-up.ts'

/** Enough to catch up a node that nothing else drives. */
const CATCH_UP_MS = IDLE_MS + 2 * PROBE_MS + 20_000
const IMPORT_MS = 50
const START = 100
/** Branch 1 leaves branch 0 above this block. */
const FORK = 98

const refAt = (number: number, branch = 0): BlockRef =>
  ({ number, hash: `0x${number > FORK ? branch : 0}${String(number).padStart(63, '0')}` }) as BlockRef
const branchOf = (hash: string): number => Number(hash[2])

/** Creates a node at block `START`, and a feed that is `lag` blocks ahead of it. */
function createWorld(lag = 100) {
  const clock = createVirtualClock()
  const scope = openScope('masters')
  const feed = {
    head: START + lag,
    branch: 0,
    oldest: 1,
    trimmedBelow: 0,
    leases: [] as { client: string }[],
  }
  const node = {
    head: refAt(START),
    finalized: refAt(0),
    connection: 1,
    isSyncing: false,
    isHung: false,
    /** True while it has canonical blocks without state above its head. */
    isStuck: false,
    debug: 'open' as 'open' | 'closed' | 'ignored',
    afterUpdate() {},
  }
  /** The calls with which masters have tried to change the node. */
  const changes: string[] = []
  const warnings: string[] = []
  const request = async (method: string, [first]: readonly unknown[]) => {
    if (node.isHung) throw new Fault('master/client-timeout', 'no response')
    if (method === 'eth_getBlockByNumber') {
      const { number, hash } = first === 'latest' ? node.head : refAt(Number(first), branchOf(node.head.hash))
      const isCanonical = number <= node.head.number || node.isStuck
      return { result: isCanonical ? { hash, number: `0x${number.toString(16)}` } : null }
    }
    if (method === 'engine_newPayloadV4')
      return clock.sleep(IMPORT_MS).then(() => ({ result: { status: 'VALID' } }))
    if (method === 'debug_setHead') {
      changes.push(`delete above ${Number(first)}`)
      node.isStuck &&= node.debug !== 'open'
      return node.debug === 'closed'
        ? { error: { code: -32601, message: 'not available' } }
        : { result: null }
    }
    const { headBlockHash: hash, ...finality } = first as { headBlockHash: string }
    assert.deepEqual(Object.values(finality).map(Number), [0, 0], 'a master sets no safe or finalized block')
    changes.push(`head ${Number(hash.slice(3))}`)
    if (!node.isStuck) node.head = refAt(Number(hash.slice(3)), branchOf(hash))
    node.afterUpdate()
    return { result: { payloadStatus: { status: 'VALID' } } }
  }
  const feedParts = {
    blockTime: createBlockTime(),
    frames: {
      async at(at: number) {
        if (at < feed.trimmedBelow) throw new Fault('feed/too-old', 'trimmed')
        return { block: refAt(at, feed.branch), parent: refAt(at - 1, feed.branch).hash }
      },
    },
    older: { positionOf: async (number: number) => (number < feed.trimmedBelow ? undefined : number) },
    readBack: {
      heads: () => ({ head: refAt(feed.head, feed.branch), safe: refAt(START), finalized: refAt(START) }),
      index: {
        oldest: () => feed.oldest,
        above: ({ number }: BlockRef) =>
          number < feed.head && number + 1 >= feed.oldest ? [number + 1] : [],
      },
      leases: { open: () => feed.leases },
    },
  }
  const startMaster = (): void => {
    const parts = {
      ...feedParts,
      options: { heartbeatMs: 1_000, clientId: 'own' },
      nodeHead: { polledChain: node },
      reported: { maintaining: false },
      conditions: { has: () => node.isSyncing },
      clientCare: createClientCareTracker({
        ...silent,
        warn: (_, fields) => warnings.push(String(fields?.['state'])),
      }),
      deps: {
        clock,
        log: silent,
        engine: { request },
        client: { request, connected: () => true, connection: () => ({ id: node.connection }) },
        executor: { request: async () => ({ method: 'engine_newPayloadV4', params: [] }) },
        metrics: { engineBlocks: { add() {} } },
      },
    } as unknown as EngineCatchUpParts
    scope.spawn('master', (signal) => runEngineCatchUp(parts, signal))
  }
  return {
    ...{ clock, feed, node, changes, warnings, startMaster },
    /** A consensus client's fork choice update. Like geth, the node goes back at most 32 blocks. */
    name(number: number, branch = 0): void {
      if (node.head.number - number <= 32) node.head = refAt(number, branch)
    },
    async [Symbol.asyncDispose]() {
      await Promise.all([scope.close(), clock.advance(IMPORT_MS)])
    },
  }
}
type World = ReturnType<typeof createWorld>

/** What the node's owner does at update `i`, and how many blocks each master may send meanwhile. */
const OWNERS: Record<string, readonly [blocksMax: number, act: (world: World, i: number) => unknown]> = {
  'keeps naming the same head': [1, ({ name }) => name(START)],
  'takes the head back at once': [1, ({ node, name }) => (node.afterUpdate = () => name(START))],
  'names an older head': [0, ({ name }) => name(START - 19)],
  'names another branch': [0, ({ name }) => name(START, 1)],
  'follows another branch': [0, ({ name }, i) => name(START + i, 1)],
  'replays slowly': [0, ({ name }, i) => name(START + i)],
  'replays with long pauses': [1, ({ name }, i) => name(START + Math.floor(i / 20))],
  'restarts again and again': [0, ({ name }, i) => name(START - 19 + (i % 20))],
  'moves only the finalized block': [0, ({ node }, i) => (node.finalized = refAt(i))],
  'names an older head while the node restarts': [
    0,
    ({ node, name }, i) => (i === 5 ? node.connection++ : name(START - 19)),
  ],
  'has made the node sync': [0, ({ node }) => (node.isSyncing = true)],
  'holds a maintenance lease': [0, ({ feed }) => (feed.leases = [{ client: 'own' }])],
  'cannot reach a node that hangs': [0, ({ node }, i) => (node.isHung = i % 2 === 0)],
}

for (const [behaviour, [blocksMax, act]] of Object.entries(OWNERS))
  test(`engine catch-up gives way to an owner that ${behaviour}`, async () => {
    for (const startsMs of [[300], [0, 300], [2_700, 300]])
      for (const everyMs of [3_000, 12_000]) {
        await using world = createWorld(200)
        for (const ms of startsMs) {
          world.startMaster()
          await world.clock.advance(ms)
        }
        for (let i = 0; i * everyMs < 240_000; i++) {
          act(world, i)
          await world.clock.advance(everyMs)
        }
        const { changes } = world
        const seen = `masters ${startsMs}, every ${everyMs} ms: ${changes}`
        assert.ok(changes.length <= blocksMax * startsMs.length, seen)
        assert.ok(
          changes.every((change) => change === `head ${START + 1}`),
          seen,
        )
      }
  })

test('engine catch-up brings an idle node to the head, with one master or two', async () => {
  for (const lag of [4, 100])
    for (const secondAfterMs of [undefined, 0, 20, 700, 14_000, IDLE_MS, 30_000]) {
      await using world = createWorld(lag)
      world.startMaster()
      if (secondAfterMs !== undefined) world.clock.after(secondAfterMs, world.startMaster)
      await world.clock.advance(CATCH_UP_MS)
      assert.deepEqual(world.node.head, refAt(START + lag), `second master after ${secondAfterMs} ms`)
    }
})

test('engine catch-up probes ever more rarely, and resumes once the consensus client is gone', async () => {
  await using world = createWorld()
  const { clock, node, changes } = world
  node.afterUpdate = () => void clock.after(3_000, () => world.name(START))
  world.startMaster()
  await clock.advance(YIELD.minMs)
  assert.equal(changes.length, 1)
  await clock.advance(2 * YIELD.minMs)
  assert.equal(changes.length, 2)
  node.afterUpdate = () => {}
  await clock.advance(CATCH_UP_MS)
  assert.equal(node.head.number, 200)
})

test('engine catch-up stops for a consensus client that returns, and resumes soon after its next outage', async () => {
  for (const back of [1, 19]) {
    await using world = createWorld()
    const { clock, node, feed } = world
    world.startMaster()
    await clock.advance(CATCH_UP_MS)
    world.name(200 - back)
    await clock.advance(2_000)
    feed.head = 210
    await clock.advance(CATCH_UP_MS)
    assert.equal(node.head.number, 200 - back)
    world.name(210)
    await clock.advance(2_000)
    feed.head = 220
    await clock.advance(CATCH_UP_MS)
    assert.equal(node.head.number, 220)
  }
})

test('engine catch-up does not overwrite a head that is set while the node imports its block', async () => {
  await using world = createWorld()
  world.startMaster()
  await world.clock.advance(IDLE_MS + IMPORT_MS / 2)
  world.name(200)
  await world.clock.advance(CATCH_UP_MS)
  assert.deepEqual(world.changes, [])
})

test('engine catch-up does not lock out a slow consensus client that names the probe itself', async () => {
  await using world = createWorld()
  world.startMaster()
  await world.clock.advance(IDLE_MS + 2_000)
  for (let slot = 0; slot < 10; slot++) {
    world.name(START + 1)
    await world.clock.advance(12_000)
  }
  assert.equal(world.node.head.number, START + 1)
})

test('engine catch-up follows a reorg of the blocks that it has sent, also after a reconnect', async () => {
  for (const [connection, waitMs] of [
    [1, 3_000],
    [2, CATCH_UP_MS],
  ] as const) {
    await using world = createWorld(5)
    world.startMaster()
    await world.clock.advance(CATCH_UP_MS)
    world.node.connection = connection
    Object.assign(world.feed, { head: 110, branch: 1 })
    await world.clock.advance(waitMs)
    assert.deepEqual(world.node.head, refAt(110, 1))
  }
})

for (const [debug, head, warning] of [
  ['open', START, /^$/],
  ['closed', 96, /^stuck: .*debug namespace.*debug\.setHead\("0x60"\).*$/],
  ['ignored', 96, /^stuck: .*debug_setHead had no effect.*$/],
] as const)
  test(`engine catch-up handles a crashed node's blocks without state, if debug_setHead is ${debug}`, async () => {
    await using world = createWorld(0)
    world.startMaster()
    await world.clock.advance(2_000)
    Object.assign(world.node, { head: refAt(96), connection: 2, isStuck: true, debug })
    await world.clock.advance(CATCH_UP_MS)
    assert.deepEqual(world.changes.slice(0, 2), ['head 97', 'delete above 96'])
    assert.equal(world.node.head.number, head)
    assert.match(world.warnings.join('\n'), warning)
  })

test('engine catch-up says what to do about a node whose next block is trimmed, and needs no index', async () => {
  for (const oldest of [1, START + 4]) {
    await using world = createWorld(5)
    Object.assign(world.feed, { oldest, trimmedBelow: START + 2 })
    world.startMaster()
    await world.clock.advance(CATCH_UP_MS)
    assert.deepEqual(world.changes, [])
    assert.match(world.warnings.join('\n'), /^stopped: the node is too far behind.*restore a backup.*$/)
    world.feed.trimmedBelow = START + 1
    await world.clock.advance(CATCH_UP_MS)
    assert.equal(world.node.head.number, START + 5)
  }
})
