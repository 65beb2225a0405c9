/** How a replica's store starts, returns and stays bounded, on an attached feed whose true state is known. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { runApplier } from '#replica/replica.ts'
import { finalizedBlockOf } from '#replica/rpc/server/sole-replica.ts'
import { headPoint } from '#replica/state-sync/serve/join-points.ts'
import {
  createChangingChain,
  KEYS,
  type TestBlock,
  viewOf,
} from '#replica/state-sync/testing/changing-chain.ts'
import type { FollowDeps, FollowOptions } from '#replica/sync/follow/follow-feed.ts'
import { PEER_WAIT_MS } from '#replica/sync/follow/on-demand.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { encodeBlockFrame } from '#cluster/feed/codec/frame.ts'
import { storeBlocks } from '#cluster/snapshot/restore/rebase.ts'
import { memoryRepository } from '#test/e2e/snapshot/memory-objects.ts'
import { initialiseOnSnapshot } from '#store/chunks/fill-store.ts'
import { u32 } from '#store/codec/bytes.ts'
import { decodeJoinPoint, type FetchJoinPoint } from '#store/base-state/join-point.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, describeReplica, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { type Store, withView } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'

const FINALITY_LAG = 4
const noPeer = (tried: number) => () => Promise.reject(new Fault('state-sync/no-source', 'none', { tried }))

/** Creates a feed, with a first replica that has read all of it. */
async function cluster(seed: number) {
  const chain = createChangingChain(createPrng(seed), 0.05)
  const feed = new Feed(createChainBuilder({ stateRoot: chain.first.header.stateRoot }))
  await feed.begin(false, { chainConfig: '{}', hashesBelow: new Uint8Array() })
  const blocks = [chain.first]
  const clock = createVirtualClock()
  const stop = new AbortController()
  let finalized = 0
  const start = (options: Partial<FollowOptions>, deps: Partial<FollowDeps>, kv: KeyValue) => {
    const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
    const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
    const own = new AbortController()
    const running = runApplier(
      { ...REPLICA_DEFAULTS, verify: 'digest', ...options },
      {
        ...{ store, sharedStatus, clock, compress: stored, log: silent, genesis: feed.chain.genesis },
        metrics: createApplierMetrics(createMeterRegistry()),
        openLog: async () => feed.log,
        rpcThreads: { post() {}, serve() {} },
        ...deps,
      },
      AbortSignal.any([stop.signal, own.signal]),
    )
    running.catch(() => {}) // a test that expects a failure awaits it
    const first = (): number => withView(store, (view) => view.first().number)
    const kill = () => (own.abort(), clock.advance(0))
    return { kv, store, sharedStatus, running, first, kill }
  }
  const peer = start({}, {}, memoryKeyValue())
  const atHead: FetchJoinPoint = async (from) => {
    const { point, verified } = withView(peer.store, headPoint)
    const { joined, ...rest } = decodeJoinPoint(point)
    return joined.position >= from ? { ...rest, joined: { ...joined, verified } } : noPeer(1)()
  }
  return {
    feed,
    blocks,
    clock,
    peer,
    atHead,
    async replica(
      options: Partial<FollowOptions>,
      deps: Partial<FollowDeps>,
      kv: KeyValue = memoryKeyValue(),
    ) {
      const started = start(options, deps, kv)
      await clock.advance(0)
      return started
    },
    /** Replaces the newest `undone` blocks, as far as they are not finalized, with `count` more. */
    async grow(count: number, undone = 0): Promise<void> {
      const removed = blocks.splice(Math.max(finalized + 1, blocks.length - undone))
      for (let left = count + removed.length; left > 0; left--) {
        blocks.push(chain.next(blocks.at(-1) as TestBlock))
        const frame = blocks.at(-1)?.frame as Frame
        await feed.publish('m1', ...partsOf(frame))
        if (left > count) continue
        finalized = Math.max(finalized, blocks.length - 1 - FINALITY_LAG)
        await feed.publish('m1', headAt(frame, blocks[finalized]?.frame))
      }
      await clock.advance(3_000)
    },
    trim: async () => feed.log.trim(withView(peer.store, ({ position }) => position - 1)),
    [Symbol.dispose]: () => stop.abort(),
  }
}

/** Checks the head, and every key at every readable block. A key may be missing only if it has its first value. */
function assertFollows(store: Store, blocks: readonly TestBlock[]): void {
  type State = Pick<StateView, 'account' | 'slot'>
  const out = new Uint8Array(ACCOUNT_BYTES)
  const text = (lookup: Lookup, bytes: number) => (lookup === Lookup.found ? toHex(out, 0, bytes) : lookup)
  const valuesIn = (state: State) =>
    KEYS.flatMap(({ address, slots }) => [
      text(state.account(address, out), ACCOUNT_BYTES),
      ...slots.map((slot) => text(state.slot(address, slot, out.subarray(0, 32)), 32)),
    ])
  const truth = (number: number) => valuesIn(viewOf(blocks[number] as TestBlock))
  withView(store, (view) => {
    assert.deepEqual(view.heads.head, refOf((blocks.at(-1) as TestBlock).header))
    const atFirst = truth(view.first().number)
    for (let number = Math.max(view.historyFrom, blocks.length - 6); number < blocks.length; number++) {
      const read = valuesIn(view.stateAt(number)).map((one, i) => (one === Lookup.missing ? atFirst[i] : one))
      assert.deepEqual(read, truth(number), `the state at block ${number}`)
    }
    for (let number = view.chainFrom; number < blocks.length; number++)
      assert.equal(view.block(number)?.header.hash, blocks[number]?.header.hash)
  })
}

const ON_DEMAND = { isOnDemand: true, horizon: { kind: 'bytes', bytes: 2 ** 30 } } as const

test('an on-demand replica starts at the head of a peer, or without one reads the feed', async () => {
  using world = await cluster(1)
  await world.grow(12)
  const joined = await world.replica(ON_DEMAND, { fetchJoinPoint: world.atHead })
  const alone = await world.replica(ON_DEMAND, { fetchJoinPoint: noPeer(0) })
  assert.deepEqual([joined.first(), alone.first()], [12, 0])
  await world.grow(2)
  for (const { store, sharedStatus } of [joined, alone]) {
    assert.ok(sharedStatus.isReady())
    assertFollows(store, world.blocks)
  }
})

test('an on-demand replica takes over the verified head of its peer', async () => {
  using world = await cluster(1)
  await world.grow(3)
  const verified = refOf((world.blocks[1] as TestBlock).header)
  const { heads } = withView(world.peer.store, (view) => view)
  world.peer.store.commit((writer) => writer.setFinality({ ...heads, verified }))
  const { store } = await world.replica(ON_DEMAND, { fetchJoinPoint: world.atHead })
  assert.deepEqual(
    withView(store, (view) => view.heads),
    { ...heads, verified },
  )
})

test('a returning on-demand replica keeps its store after a short absence, and otherwise starts over', async () => {
  for (const [absence, isTrimmed, first] of [
    [5, false, 2],
    [5, true, 7],
    [130, false, 132],
  ] as const) {
    using world = await cluster(2)
    await world.grow(2)
    const before = await world.replica(ON_DEMAND, { fetchJoinPoint: world.atHead })
    await before.kill()
    await world.grow(absence)
    if (isTrimmed) await world.trim()
    const after = await world.replica(ON_DEMAND, { fetchJoinPoint: world.atHead }, before.kv)
    await world.grow(1)
    assert.equal(after.first(), first)
    assertFollows(after.store, world.blocks)
  }
})

test('an on-demand replica stays exact and within its limit through reorgs, also of its start block', async () => {
  const stateBytesMax = { memory: 6_000, lmdb: 30_000 }
  for (const [seed, kind] of [
    [3, 'memory'],
    [4, 'memory'],
    [5, 'lmdb'],
  ] as const) {
    using world = await cluster(seed)
    using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-joining-'))
    const kv =
      kind === 'lmdb' ? openLmdb({ path: dir.path, mode: 'writer', durable: false }) : memoryKeyValue()
    await world.grow(6)
    let fetches = 0
    const fetchJoinPoint: FetchJoinPoint = (...args) => (fetches++, world.atHead(...args))
    const replica = await world.replica(ON_DEMAND, { fetchJoinPoint, stateBytesMax: stateBytesMax[kind] }, kv)
    const prng = createPrng(seed)
    const firsts = new Set<number>()
    for (let round = 0; round < 40; round++) {
      await world.grow(1, round === 0 ? 1 : prng.pick([0, 0, 0, 1, 3]))
      assertFollows(replica.store, world.blocks)
      assert.ok(replica.store.stateBytes() <= stateBytesMax[kind])
      firsts.add(replica.first())
    }
    assert.ok(fetches > 1, 'a reorg has removed a start block')
    assert.ok(firsts.size > fetches, 'the state was dropped without a peer')
    await replica.kill()
    await kv.close()
  }
})

test('an on-demand replica that reads a long feed drops its state on the way', async () => {
  using world = await cluster(6)
  await world.peer.kill()
  await world.grow(270)
  const sizes: number[] = []
  const kv = memoryKeyValue()
  const onApplier = () => void sizes.push(openStore(kv, { compress: stored }).stateBytes())
  const options = { ...ON_DEMAND, horizon: { kind: 'bytes', bytes: 1 } } as const
  const replica = await world.replica(
    options,
    { fetchJoinPoint: noPeer(0), stateBytesMax: 1_000, onApplier },
    kv,
  )
  await world.grow(1)
  assert.deepEqual(sizes, [0])
  assertFollows(replica.store, world.blocks)
})

test('an on-demand replica that must start over waits for a known peer, and without one has its store rebuilt', async () => {
  for (const tried of [1, 0]) {
    using world = await cluster(7)
    await world.grow(6)
    let fetch = world.atHead
    let isMarked = false
    const replica = await world.replica(ON_DEMAND, {
      fetchJoinPoint: (...args) => fetch(...args),
      markDamaged: () => (isMarked = true),
    })
    fetch = noPeer(tried)
    await world.grow(1, 1)
    assert.equal(isMarked, false)
    await world.clock.advance(PEER_WAIT_MS + 60_000)
    assert.equal(isMarked, tried === 0)
    if (tried === 0) return assert.rejects(replica.running, { code: 'store/damaged' })
    assert.ok(replica.sharedStatus.conditions().includes('replica/no-join-point'))
    fetch = world.atHead
    await world.clock.advance(60_000)
    await world.grow(1)
    assertFollows(replica.store, world.blocks)
    assert.ok(!replica.sharedStatus.conditions().includes('replica/no-join-point'))
  }
})

test('an on-demand replica on a removed branch is not ready, and takes none of its blocks for finalized', async () => {
  using world = await cluster(7)
  await world.grow(6)
  let fetch = world.atHead
  const { store, sharedStatus } = await world.replica(ON_DEMAND, {
    fetchJoinPoint: (...args) => fetch(...args),
  })
  const notReadyReason = () => describeReplica(sharedStatus, { draining: false }).notReadyReason
  assert.equal(notReadyReason(), undefined)

  // The peer is frozen, so no request for a join point fails yet.
  const thawed = Promise.withResolvers<void>()
  fetch = (...args) => thawed.promise.then(() => world.atHead(...args))
  await world.grow(1, 1)
  assert.match(notReadyReason() ?? '', /replica\/catching-up/)
  assert.ok(sharedStatus.isCatchingUp())

  const finalized = withView(store, (view) =>
    finalizedBlockOf({ ...view, heads: { ...view.heads, verified: view.heads.head } }),
  )
  assert.ok((finalized?.number ?? 0) < 6)

  thawed.resolve()
  await world.grow(1)
  assert.deepEqual([notReadyReason(), sharedStatus.isCatchingUp()], [undefined, false])
  assertFollows(store, world.blocks)
})

test('on a feed from genesis, an on-demand replica waits for a join point instead of loading that state', async () => {
  using world = await cluster(7)
  await world.grow(2)
  const options = { ...ON_DEMAND, genesisPath: 'genesis.json' }
  const { store, sharedStatus } = await world.replica(options, { fetchJoinPoint: noPeer(0) })
  assert.equal(store.identity(), undefined)
  assert.ok(sharedStatus.conditions().includes('replica/no-join-point'))
})

test('a replica reports the master whose frame it rejects', async () => {
  using world = await cluster(7)
  await world.grow(2)
  const frame = createChangingChain(createPrng(1), 0.05).next(world.blocks[2] as TestBlock).frame as Frame
  const { before: _, ...lacking } = frame
  await world.feed.publish('m2', ...partsOf(lacking), headAt(frame))
  await world.clock.advance(3_000)
  const { badFrame } = describeReplica(world.peer.sharedStatus, { draining: false })
  assert.deepEqual(badFrame, { number: 3, producer: 'm2' })
})

test('a replica that cannot read snapshots starts without them, or names them while it waits', async () => {
  using world = await cluster(8)
  await world.grow(2)
  const startAll = async (help: string, fetchJoinPoint?: FetchJoinPoint) => {
    const cases = ['snapshot/storage', 'snapshot/damaged', 'snapshot/schema'].flatMap((code) =>
      [false, true].map((isReturning) => ({ code, isReturning, kv: memoryKeyValue() })),
    )
    for (const { kv, isReturning } of cases)
      if (isReturning) await (await world.replica({}, { fetchJoinPoint: world.atHead }, kv)).kill()
    await world.grow(2)
    if (help !== 'the whole feed') await world.trim()
    for (const { code, kv } of cases) {
      const restore = () => Promise.reject(new Fault(toFaultCode(code), 'unreadable'))
      const { store, sharedStatus, kill } = await world.replica({}, { restore, fetchJoinPoint }, kv)
      const waitsFor = sharedStatus.conditions().filter((one) => /unreachable|unreadable|join/.test(one))
      const canStart = help === 'the whole feed' || help === 'a join point'
      const expected = [canStart, canStart ? [] : ['snapshot/unreadable']]
      assert.deepEqual([sharedStatus.isReady(), waitsFor], expected, `${code} with ${help}`)
      if (canStart) assertFollows(store, world.blocks)
      await kill()
    }
  }
  await startAll('the whole feed')
  await startAll('a join point', world.atHead)
  await startAll('a peer that is not ready', noPeer(1))
  await startAll('nothing')
})

test('a replica that returns after a trim closes its gap from a snapshot, wherever in a chunk the gap ends', async () => {
  const CHUNK_BLOCKS = 4
  const LAST = 12
  using world = await cluster(9)
  const stores = Array.from({ length: LAST - 1 }, memoryKeyValue)
  for (const kv of stores) {
    await world.grow(1)
    await (await world.replica({}, {}, kv)).kill()
  }
  await world.grow(1)
  const { repository } = memoryRepository()
  async function* chunkFrom(first: number) {
    yield Array.from({ length: CHUNK_BLOCKS }, (_, i) => {
      const frame = withView(world.peer.store, (view) => view.blockFrame(first + i)) ?? assert.fail()
      return { key: u32(first + i), value: encodeBlockFrame(frame, stored) }
    })
  }
  const runs = await Promise.all([1, 5, 9].map((first) => repository.writeRun(chunkFrom(first), 'none')))
  const { signal } = new AbortController()
  for (const kv of stores) {
    initialiseOnSnapshot(kv, { id: 'a'.repeat(64), compress: stored }, await world.atHead(0, signal))
    const store = openStore(kv, { compress: stored })
    assert.notEqual(
      withView(store, (view) => view.retainedTo()),
      undefined,
    )
    const commit: Parameters<typeof storeBlocks>[1]['commit'] = (change) => store.commit(change) > 0
    const clock = { nowMs: () => 0, sleep: async () => {} }
    await storeBlocks({ blocks: runs.flat() }, { store, commit, repository, compress: stored, clock }, signal)
    assert.equal(
      withView(store, (view) => view.chainFrom),
      1,
    )
    assertFollows(store, world.blocks)
  }
})
