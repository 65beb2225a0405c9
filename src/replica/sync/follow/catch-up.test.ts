import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Part } from '#ethereum/chain/part.ts'
import { Lookup } from '#ethereum/chain/state-view.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { type BlockRows, blockRows } from '#store/rows/block-rows.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { after, difference, genesisWorld, rootOf, worldBuilder } from '#store/testing/trie-world.ts'
import { Applier, type ApplierOptions } from './applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { type SharedStatus, SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { catchUp, type CatchUpLimits } from './catch-up.ts'
import { prepareStore } from './starting-point.ts'
import { announcedStore } from '#replica/sync/testing/announced-store.ts'
import { address, damaged, Feed, headAt, partsOf, stored } from '#replica/sync/testing/feed.ts'
import { allRows, plansOf, publishHistory } from '#replica/sync/testing/history.ts'
import { killAfter, Killed } from '#store/testing/kill-after.ts'
import { type ReaderFaults, inProcessReader } from '#replica/sync/testing/reader.ts'
import { FEED_BYTES_PER_HISTORY_BYTE } from './state-history.ts'

const options: ApplierOptions = {
  horizon: { kind: 'blocks', blocks: 4 },
  verify: 'digest',
}
const { signal } = new AbortController()

interface RunOptions {
  /** The feed's end. */
  readonly until?: number
  readonly reader?: ReaderFaults | undefined
  readonly holds?: Part
  /** Applies only during the batches. */
  readonly blockWindow?: () => ApplierOptions['horizon']
  readonly trie?: boolean
  readonly log?: Logger
  readonly commitRowsMax?: number
  readonly sharedStatus?: SharedStatus
}

/** Runs a replica: it catches up, applies the rest record by record, and compacts the store. */
async function runReplica(
  feed: Feed,
  kv: KeyValue,
  limits: CatchUpLimits | 'block by block',
  {
    until,
    reader,
    blockWindow,
    trie = false,
    holds = 'all',
    log: logger = silent,
    sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    ...more
  }: RunOptions = {},
): Promise<Applier> {
  const store = openStore(kv, { compress: stored, trie, holds })
  const deps = {
    compress: stored,
    log: logger,
    clock: createVirtualClock(),
    moved: () => {},
    store: announcedStore(store, sharedStatus),
    sharedStatus,
    metrics: createApplierMetrics(createMeterRegistry()),
  }
  const next = until ?? (await feed.log.bounds()).next
  const log = { ...feed.log, bounds: async () => ({ first: 0, next }) }
  let startingPoint = await prepareStore(store, feed.chain.genesis, log, signal)
  if (limits !== 'block by block') {
    const startReader = reader && inProcessReader(log, reader)
    startingPoint = await catchUp(
      { ...options, ...more },
      { ...deps, feed: log, startReader, blockWindow },
      signal,
      limits,
    )
  }
  const applier = new Applier(options, deps, startingPoint)
  while (applier.position() < next) {
    const records = await feed.log.read(applier.position(), { maxBytes: 1 })
    applier.apply(records.slice(0, 1))
    if (applier.halted() !== undefined) break
  }
  while (applier.compact());
  return applier
}

async function historyOf(
  feed: Feed,
  plan: Parameters<typeof publishHistory>[1],
): Promise<ReturnType<typeof allRows>> {
  await publishHistory(feed, plan)
  const kv = memoryKeyValue()
  await runReplica(feed, kv, 'block by block')
  return allRows(kv)
}

const limitsOf = fc.record<CatchUpLimits>({
  batchBlocks: fc.integer({ min: 1, max: 12 }),
  blocksMin: fc.constant(1),
})

test('a store that caught up in batches is identical to one that applied blocks one by one', async () => {
  await fc.assert(
    fc.property(plansOf(30), limitsOf, async (plan, limits) => {
      const feed = new Feed()
      const expected = await historyOf(feed, plan)
      const kv = memoryKeyValue()
      await runReplica(feed, kv, limits)
      assert.deepEqual(allRows(kv), expected)
    }),
    { numRuns: 25 },
  )
})

test('catch-up writes history for fewer blocks than the window only if a size limit says so, and for at least 128', async () => {
  const feed = new Feed()
  await feed.begin()
  for (const frame of feed.branch(undefined, '', 140))
    await feed.publish('m1', ...partsOf(frame), headAt(frame, frame))
  const { next } = await feed.log.bounds()
  const lastRecords = await feed.log.read(next - 2 * 135, { maxBytes: 1e9 })
  const bytesOf135 = lastRecords.reduce((sum, { bytes }) => sum + bytes.length, 0)
  const batchedWith = async (size: { readonly bytes?: number }): Promise<number> => {
    const store = openStore(memoryKeyValue(), { compress: stored })
    const deps = {
      store,
      feed: feed.log,
      compress: stored,
      log: silent,
      clock: createVirtualClock(),
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
      metrics: createApplierMetrics(createMeterRegistry()),
    }
    await prepareStore(store, feed.chain.genesis, feed.log, signal)
    const horizon = { kind: 'blocks', blocks: 10_000, ...size } as const
    const start = await catchUp({ ...options, horizon }, deps, signal, { batchBlocks: 1_024, blocksMin: 1 })
    return start.heads.head.number
  }
  assert.equal(await batchedWith({}), 0)
  assert.equal(await batchedWith({ bytes: 16e9 }), 0)
  assert.equal(await batchedWith({ bytes: bytesOf135 / FEED_BYTES_PER_HISTORY_BYTE }), 4)
  assert.equal(await batchedWith({ bytes: 1 }), 140 - 128)
})

test('a lower head within a catch-up batch lowers the announced number', async () => {
  const feed = new Feed()
  await feed.begin()
  const long = feed.branch(undefined, 'long', 20)
  await feed.publish('m1', ...long.flatMap((frame) => partsOf(frame)), headAt(long.at(-1) as Frame))
  for (const frame of feed.branch(undefined, 'short', 12))
    await feed.publish('m1', ...partsOf(frame), headAt(frame, frame))
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  await runReplica(feed, memoryKeyValue(), { batchBlocks: 12, blocksMin: 1 }, { sharedStatus })
  assert.equal(sharedStatus.announcedNumber(), 12)
})

test('catch-up with read-ahead threads gives the same store, even if one dies after any message', async () => {
  const readers = fc.record({
    messagesMax: fc.oneof(fc.constant(Number.POSITIVE_INFINITY), fc.nat(20)),
    aheadBytesMax: fc.constantFrom(1, 10_000),
    readers: fc.integer({ min: 1, max: 3 }),
  })
  await fc.assert(
    fc.property(plansOf(30), limitsOf, readers, async (plan, limits, reader) => {
      const feed = new Feed()
      const expected = await historyOf(feed, plan)
      const kv = memoryKeyValue()
      const warnings: string[] = []
      const log = { ...silent, warn: (text: string) => void warnings.push(text) }
      await runReplica(feed, kv, limits, { reader, log })
      assert.deepEqual(allRows(kv), expected)
      if (reader.messagesMax === Number.POSITIVE_INFINITY)
        assert.ok(
          !warnings.some((text) => text.includes('read-ahead thread stopped')),
          'readers read to the end',
        )
    }),
    { numRuns: 25 },
  )
})

test('catch-up that is killed after any transaction and resumed on a longer feed gives the same store', async () => {
  await fc.assert(
    fc.property(
      plansOf(20),
      limitsOf,
      fc.double({ min: 0.4, max: 1, noNaN: true }),
      async (plan, limits, part) => {
        const feed = new Feed()
        const expected = await historyOf(feed, plan)
        const { next } = await feed.log.bounds()
        const first = Math.max(2, Math.floor(next * part))
        for (let transactions = 0; ; transactions++) {
          const kv = memoryKeyValue()
          const isDead = await runReplica(feed, killAfter(kv, transactions), limits, { until: first }).then(
            () => false,
            (error: unknown) => {
              if (error instanceof Killed) return true
              throw error
            },
          )
          await runReplica(feed, kv, { ...limits, batchBlocks: 1 + (transactions % 12) })
          assert.deepEqual(allRows(kv), expected, `killed after ${transactions} transactions`)
          if (!isDead) return
        }
      },
    ),
    { numRuns: 3 },
  )
})

test('during a batch, a view reports the catch-up target and hides everything above the head', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 12)
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  store.initialise(feed.chain.identity, feed.chain.genesis)
  let writes = 0
  const watched: KeyValue = {
    ...kv,
    write(change) {
      const done = kv.write(change)
      const storeView = store.view()
      const [frame] = frames as [Frame]
      if (storeView.heads.head.number === 0) {
        writes += storeView.catchingUpTo === frames.length ? 1 : 0
        assert.equal(storeView.numberOf(frame.block.header.hash), undefined)
        assert.equal(
          storeView.transaction(frame.block.transactions[0]?.hash ?? new Uint8Array(32)),
          undefined,
        )
        assert.equal(storeView.header(1), undefined)
      } else assert.equal(storeView.catchingUpTo, undefined)
      storeView.release()
      return done
    },
  }
  const bulk = openStore(watched, { compress: stored }).bulk()
  for (const frame of frames) bulk.add(blockRows(frame, stored))
  bulk.finish(() => {})
  assert.ok(writes > 2, `${writes} transactions with the mark`)
})

test('a batch is full at its byte limit, and takes ownership of the rows added to it', () => {
  const feed = new Feed()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(feed.chain.identity, feed.chain.genesis)
  const [rows] = feed.branch(undefined, '', 1).map((frame) => blockRows(frame, stored))
  assert.ok(rows !== undefined && rows.accounts.length > 0)
  const small = store.bulk(1)
  const large = store.bulk(1e9)
  assert.deepEqual([small.isFull(), large.isFull()], [false, false])
  for (const bulk of [small, large]) {
    const given: BlockRows = structuredClone(rows)
    bulk.add(given)
    assert.deepEqual([given.accounts.length, given.slots.length], [0, 0])
  }
  assert.deepEqual([small.isFull(), large.isFull()], [true, false])
})

for (const reader of [undefined, {}])
  test(`a bad finalized frame read ${reader ? 'ahead' : 'by the applier'} aborts the batch and halts the applier at that block`, async () => {
    const feed = new Feed()
    await feed.begin()
    const frames = feed.branch(undefined, '', 30)
    for (const [i, frame] of frames.entries())
      await feed.publish('m1', ...(i === 9 ? damaged(partsOf(frame)) : partsOf(frame)), headAt(frame, frame))
    const kv = memoryKeyValue()
    const applier = await runReplica(feed, kv, { batchBlocks: 20, blocksMin: 1 }, { reader })
    assert.match(applier.halted() ?? '', /block 10 /)
    const storeView = openStore(kv, { compress: stored }).view()
    assert.deepEqual(storeView.heads.head, refOf((frames[8] as Frame).block.header))
    assert.equal(storeView.catchingUpTo, undefined)
    storeView.release()
  })

/**
 * Builds an attached feed with blocks 301 to 312, whose start block has no state. Blocks up to 305 are
 * finalized, some clear storage, and block `unfit` lacks its previous values.
 */
async function attachedFeed(unfit: number): Promise<Feed> {
  const feed = new Feed(createChainBuilder({ number: 300 }))
  await feed.begin(false, { chainConfig: '{"chainId":1}', hashesBelow: new Uint8Array(255 * 32) })
  const frames = Array.from({ length: 12 }, (_, i) => {
    const cleared = i % 3 === 0 ? [address(1)] : []
    const frame = feed.chain.next({ accounts: [{ address: address(1), after: undefined }], cleared })
    const before = valuesBefore(frame.delta, { account: () => Lookup.absent, slot: () => Lookup.absent })
    return 301 + i === unfit ? frame : { ...frame, before }
  })
  const settled = frames[4] as Frame
  const last = frames[11] as Frame
  await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(settled, settled))
  await feed.publish('m1', headAt(last, settled))
  return feed
}

test('a partial-state store rejects the same frames in batches and one by one', async () => {
  const atOnce = { batchBlocks: 20, blocksMin: 1 }
  for (const unfit of [303, 310])
    for (const [limits, reader] of [['block by block'], [atOnce], [atOnce, {}]] as const) {
      const applier = await runReplica(await attachedFeed(unfit), memoryKeyValue(), limits, {
        reader,
      })
      assert.match(applier.halted() ?? '', new RegExp(`^block ${unfit} .*values from before`))
    }
})

test('a bad frame above the last block of a catch-up halts the applier later', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 12)
  const settled = frames[4] as Frame
  const last = frames[11] as Frame
  await feed.publish(
    'm1',
    ...frames.flatMap((frame) => (frame === last ? damaged(partsOf(frame)) : partsOf(frame))),
  )
  await feed.publish('m1', headAt(settled, settled), headAt(last, settled))
  const applier = await runReplica(feed, memoryKeyValue(), { batchBlocks: 20, blocksMin: 1 })
  assert.match(applier.halted() ?? '', /^block 12 .* failed verification/)
})

test('after catch-up, the verified head is the parent of the first unproven block', async () => {
  const feed = new Feed()
  await feed.begin()
  const proven = feed.block(undefined, '', 1)
  const unproven = feed.block(proven, '', 2, 'none')
  for (const frame of [proven, unproven, ...feed.branch(unproven, '', 10)])
    await feed.publish('m1', ...partsOf(frame), headAt(frame, frame))
  const kv = memoryKeyValue()
  await runReplica(feed, kv, { batchBlocks: 20, blocksMin: 1 })
  const storeView = openStore(kv, { compress: stored }).view()
  storeView.release()
  assert.deepEqual([storeView.heads.head.number, storeView.heads.verified], [12, refOf(proven.block.header)])
})

test('catch-up rejects a store that was interrupted on its way to a block that the feed lacks', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 30)
  for (const frame of frames) await feed.publish('m1', ...partsOf(frame), headAt(frame, frame))
  let kv = memoryKeyValue()
  for (let transactions = 1; ; transactions++) {
    assert.ok(transactions < 100, 'some transaction leaves the mark')
    kv = memoryKeyValue()
    await runReplica(feed, killAfter(kv, transactions), { batchBlocks: 20, blocksMin: 1 }).catch(() => {})
    const store = openStore(kv, { compress: stored })
    if (store.identity() === undefined) continue
    const storeView = store.view()
    storeView.release()
    if (storeView.catchingUpTo !== undefined) break
  }
  await assert.rejects(runReplica(feed, kv, { batchBlocks: 20, blocksMin: 1 }, { until: 10 }), {
    code: 'replica/incomplete-batch',
  })
})

test('catch-up batches blocks with a state trie too, and on a root mismatch the applier halts at the wrong block', async () => {
  const BLOCKS = 90
  for (const [wrong, reader] of [
    [undefined, undefined],
    [17, undefined],
    [undefined, {}],
    [17, {}],
  ] as const) {
    const feed = new Feed(worldBuilder())
    await feed.begin()
    let world = genesisWorld
    const frames: Frame[] = []
    for (let i = 0; i < BLOCKS; i++) {
      const next = after(world, [{ who: i % 23, balance: i + 1, slots: [[i % 5, i % 3]] }])
      const published = i === wrong ? after(next, [{ who: 23, balance: 999, slots: [] }]) : next
      frames.push(
        feed.chain.next({ ...difference(world, published), stateRoot: rootOf(next), extra: String(i) }),
      )
      const frame = frames.at(-1) as Frame
      await feed.publish('m1', ...partsOf(frame), headAt(frame, frame))
      world = next
    }
    const kv = memoryKeyValue()
    let transactions = 0
    const counted: KeyValue = {
      ...kv,
      write(change) {
        transactions++
        return kv.write(change)
      },
    }
    const incarnation = runReplica(
      feed,
      counted,
      { batchBlocks: BLOCKS, blocksMin: 1 },
      { trie: true, reader },
    )
    const last = (frames[wrong === undefined ? BLOCKS - 1 : wrong - 1] as Frame).block.header
    if (wrong === undefined) {
      assert.equal((await incarnation).halted(), undefined)
      assert.ok(transactions < BLOCKS, `${transactions} transactions`)
    } else
      assert.match(
        (await incarnation).halted() ?? '',
        new RegExp(`state root mismatch after block ${last.number + 1} `),
      )
    const storeView = openStore(kv, { compress: stored }).view()
    storeView.release()
    assert.deepEqual(storeView.heads.head, refOf(last))
    assert.equal(storeView.catchingUpTo, undefined)
  }
})

test("a store that holds one part has only that part's rows, across reorgs and catch-up", async () => {
  const tables = { state: /^(accounts|storage|history)/, index: /^(logs|postings|transactions)/ }
  const parts = fc.constantFrom(['state', 'index'] as const, ['index', 'state'] as const)
  const ways = fc.oneof(limitsOf, fc.constant('block by block' as const))
  await fc.assert(
    fc.property(plansOf(30), ways, parts, async (plan, limits, [holds, other]) => {
      const feed = new Feed()
      const whole = await historyOf(feed, plan)
      const kv = memoryKeyValue()
      await runReplica(feed, kv, 'block by block', { holds, until: 1 })
      const first = allRows(kv)
      await runReplica(feed, kv, limits, { holds })
      const of = (part: 'state' | 'index', rows: typeof whole) =>
        Object.entries(rows).filter(([table]) => tables[part].test(table))
      assert.ok(of(holds, whole).length >= 3)
      assert.deepEqual(of(holds, allRows(kv)), of(holds, whole))
      assert.deepEqual(of(other, allRows(kv)), of(other, first))
      assert.throws(() => openStore(kv, { compress: stored, holds: 'all' }), { code: 'store/part' })
    }),
    { numRuns: 12 },
  )
})

test('blocks of an interrupted batch do not mix with an orphan that is then applied at their number', async () => {
  const feed = new Feed()
  await feed.begin()
  const logOf = (bytes: number) => ({
    address: address(2),
    topics: [],
    data: new Uint8Array(bytes).fill(200),
  })
  const parent = feed.chain.genesis
  const orphan = feed.chain.next({ parent, extra: 'o', logs: [[logOf(32)]] })
  const kept = feed.chain.next({ parent, extra: 'k', logs: [[logOf(2_048), logOf(32)]] })
  for (const one of [orphan, kept]) await feed.publish('m1', ...partsOf(one), headAt(one))
  for (const one of feed.branch(kept, 'k', 8)) await feed.publish('m1', ...partsOf(one), headAt(one, one))
  const expected = memoryKeyValue()
  await runReplica(feed, expected, 'block by block')
  for (let transactions = 0; transactions < 10; transactions++) {
    const kv = memoryKeyValue()
    await assert.rejects(
      runReplica(feed, killAfter(kv, transactions), { batchBlocks: 99, blocksMin: 1 }),
      Killed,
    )
    await runReplica(feed, kv, { batchBlocks: 99, blocksMin: 256 })
    assert.deepEqual(allRows(kv), allRows(expected), `killed after ${transactions} transactions`)
  }
})

test('a store catches up when its branch grows and is then replaced by a shorter one', async () => {
  const feed = new Feed()
  await feed.begin()
  const kv = memoryKeyValue()
  const doomed = feed.branch(undefined, 'd', 3)
  const kept = feed.branch(undefined, 'k', 9)
  for (const [i, one] of doomed.entries()) {
    await feed.publish('m1', ...partsOf(one), headAt(one))
    if (i === 0) await runReplica(feed, kv, 'block by block')
  }
  for (const [i, one] of kept.entries())
    await feed.publish('m1', ...partsOf(one), ...(i === 0 ? [] : [headAt(one, i > 1 ? one : undefined)]))
  await runReplica(feed, kv, { batchBlocks: 99, blocksMin: 1 }, { commitRowsMax: 50 })
  assert.equal(openStore(kv, { compress: stored }).view().heads.head.number, 9)
})

test('catch-up prunes the blocks that leave the block history window, even below the disk floor', async () => {
  const feed = new Feed()
  const kv = memoryKeyValue()
  await feed.begin()
  for (const one of feed.branch(undefined, 'k', 200))
    await feed.publish('m1', ...partsOf(one), headAt(one, one))
  const blockWindow = () => ({ kind: 'blocks', blocks: 128 }) as const
  const write: typeof kv.write = (change, space) =>
    kv.write((tx) => {
      const oldest = () => tx.seek('headers', new Uint8Array(1))?.key.join()
      const before = oldest()
      const result = change(tx)
      if (before !== undefined && before !== oldest()) assert.equal(space, 'reserve')
      return result
    })
  await runReplica(feed, { ...kv, write }, { batchBlocks: 20, blocksMin: 1 }, { blockWindow })
  const { chainFrom, heads } = openStore(kv, { compress: stored }).view()
  assert.deepEqual([chainFrom, heads.head.number], [196 - 128, 200])
})
