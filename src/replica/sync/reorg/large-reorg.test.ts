import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { after, difference, FIRST, genesisWorld, rootOf, worldBuilder } from '#store/testing/trie-world.ts'
import { createServedHeads } from '#replica/rpc/view/served-heads.ts'
import { Applier, type ApplierOptions } from '#replica/sync/follow/applier.ts'
import { BATCHED_ROWS_MAX } from '#store/progress/commit-size.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { catchUp } from '#replica/sync/follow/catch-up.ts'
import { linkStatus } from '#replica/rpc/server/link-status.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { address, Feed, headAt, partsOf, stored, word } from '#replica/sync/testing/feed.ts'
import { allRows, plansOf, publishHistory } from '#replica/sync/testing/history.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'

const options: ApplierOptions = {
  horizon: { kind: 'blocks', blocks: 128 },
  verify: 'digest',
}
const { signal } = new AbortController()

class Killed extends Error {}

interface RunOptions {
  readonly rowsMax?: number
  readonly trie?: boolean
  /** Number of transactions after which the replica is killed. */
  readonly transactions?: number
  /** Number of records per batch. */
  readonly atOnce?: number
  /** Inspects the store after each transaction. */
  readonly inspect?: (storeView: StoreView) => void
}

/**
 * Runs a replica on `kv`, from its stored position to the feed's end. Returns false if it is killed first.
 */
async function runReplica(feed: Feed, kv: KeyValue, runOptions: RunOptions = {}): Promise<boolean> {
  let left = runOptions.transactions ?? Number.POSITIVE_INFINITY
  const watched: KeyValue = {
    ...kv,
    write(change) {
      if (left-- === 0) throw new Killed()
      const done = kv.write(change)
      const seen = openStore(kv, { compress: stored })
      if (seen.identity() === undefined) return done
      const storeView = seen.view()
      runOptions.inspect?.(storeView)
      storeView.release()
      return done
    },
  }
  const clock = createVirtualClock()
  const deps = {
    store: openStore(watched, { compress: stored, trie: runOptions.trie === true }),
    compress: stored,
    log: silent,
    moved: () => {},
    // Each clock read advances by two block times, so the reorg hold never delays a head.
    clock: { ...clock, nowMs: () => (nowMs += 100_000) },
    sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    metrics: createApplierMetrics(createMeterRegistry()),
    feed: feed.log,
  }
  let nowMs = 0
  const limited = {
    ...options,
    ...(runOptions.rowsMax !== undefined && { commitRowsMax: runOptions.rowsMax }),
  }
  const { next: end } = await feed.log.bounds()
  try {
    await prepareStore(deps.store, feed.chain.genesis, feed.log, signal)
    const applier = new Applier(limited, deps, await catchUp(limited, deps, signal))
    while (applier.position() < end) {
      const records = await feed.log.read(applier.position(), { maxBytes: 1e9 })
      applier.apply(records.slice(0, Math.min(runOptions.atOnce ?? 1, end - applier.position())))
    }
    if (runOptions.trie && applier.halted()) throw new Error(`halted: ${applier.halted()}`)
    while (applier.compact());
    return true
  } catch (error) {
    if (error instanceof Killed) return false
    throw error
  }
}

const rowsMaxOf = fc.constantFrom(1, 40, 70, 150)
/** Four new blocks, a deep reorg, and a shallow one. */
const deep = [0, 0, 0, 0, 4, 1].map((depth) => ({ depth, parts: 1, sibling: 'none' }) as const)

test('a store killed after any transaction of a split reorg ends up identical to one that committed it at once', async () => {
  let halves = 0
  await fc.assert(
    fc.property(plansOf(7), rowsMaxOf, fc.constantFrom(1, 7, 1_000), async (plan, rowsMax, atOnce) => {
      const feed = new Feed()
      await publishHistory(feed, plan)
      const whole = memoryKeyValue()
      await runReplica(feed, whole)
      const expected = chainRows(whole, atOnce)
      for (let transactions = 1; ; transactions++) {
        const kv = memoryKeyValue()
        const isWhole = await runReplica(feed, kv, { rowsMax, transactions, atOnce })
        halves += isMidCommit(kv) ? 1 : 0
        // The next run may be a different version, with a different limit.
        await runReplica(feed, kv, { rowsMax: transactions % 2 === 0 ? rowsMax : 90, atOnce })
        const found = chainRows(kv, atOnce)
        for (const table of Object.keys(expected))
          assert.deepEqual(
            found[table],
            expected[table],
            `${table}, killed after ${transactions} transactions`,
          )
        if (isWhole) return
      }
    }),
    { numRuns: 6, examples: [[deep, 40, 1]] },
  )
  assert.ok(halves > 0, `${halves} kills in the middle of a split reorg`)
})
/**
 * Dumps the rows to compare. With batches, how much is written after the last decision depends on the batch
 * boundaries.
 */
function chainRows(kv: KeyValue, atOnce: number): Record<string, readonly string[]> {
  const { meta, side, ...rest } = allRows(kv)
  return atOnce === 1 ? { meta, side, ...rest } : rest
}
function isMidCommit(kv: KeyValue): boolean {
  const store = openStore(kv, { compress: stored })
  if (store.identity() === undefined) return false
  const storeView = store.view()
  storeView.release()
  return storeView.catchingUpTo !== undefined
}

test('between two transactions of a split reorg, a reader sees a consistent store or that nothing may be served', async () => {
  let halves = 0
  await fc.assert(
    fc.property(plansOf(12), rowsMaxOf, async (plan, rowsMax) => {
      const feed = new Feed()
      await publishHistory(feed, plan)
      const served = createServedHeads()
      const shown = new Map<number, string>()
      await runReplica(feed, memoryKeyValue(), {
        inspect: (storeView) =>
          storeView.position > 0 &&
          shown.set(storeView.position, JSON.stringify([storeView.heads, served(storeView)])),
      })
      const limited = createServedHeads()
      let before = JSON.stringify(undefined)
      await runReplica(feed, memoryKeyValue(), {
        rowsMax,
        inspect(storeView) {
          if (storeView.position === 0) return
          const now = JSON.stringify(limited(storeView))
          if (storeView.catchingUpTo !== undefined) {
            halves++
            assert.equal(now, before, 'the reported heads do not change until the reorg is complete')
            return
          }
          assert.equal(JSON.stringify([storeView.heads, limited(storeView)]), shown.get(storeView.position))
          before = now
        },
      })
    }),
    { numRuns: 25, examples: [[deep, 40]] },
  )
  assert.ok(halves > 0, `${halves} looks at half a switch`)
})

test('gateways see the replica as unavailable, at its old head, until the last transaction of a split reorg', async () => {
  const feed = new Feed()
  await feed.begin()
  const old = feed.branch(undefined, 'old', 6)
  const other = feed.branch(undefined, 'other', 8)
  for (const frames of [old, other])
    await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(frames.at(-1) as Frame))
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const served = createServedHeads()
  const reported: string[] = []
  await runReplica(feed, memoryKeyValue(), {
    rowsMax: 60,
    inspect(storeView) {
      const store = { view: () => ({ ...storeView, release: () => {} }) }
      const { phase, head } = linkStatus({
        settings: DEFAULT_SETTINGS,
        store,
        sharedStatus,
        served,
        decided: [],
        clock: createVirtualClock(),
      })
      const now = `${phase} ${head.head.number}`
      if (now !== reported.at(-1)) reported.push(now)
    },
  })
  assert.deepEqual(reported, ['ready 0', 'catchingUp 0', 'ready 6', 'catchingUp 6', 'ready 8'])
})

test('with a trie, a reorg from two mainnet-sized blocks to three fits in one transaction', async () => {
  const feed = new Feed(worldBuilder())
  await feed.begin()
  const log = { address: address(2), topics: [word(1), word(2), word(3)], data: word(0) }
  const content = { stateRoot: rootOf(genesisWorld), logs: [Array.from({ length: 27 }, () => log)] }
  for (const length of [2, 3]) {
    let parent: Frame | undefined
    for (let i = 0; i < length; i++) {
      parent = feed.chain.next({ ...content, parent: parent ?? feed.chain.genesis, extra: `${length}` })
      await feed.publish('m1', ...partsOf(parent))
    }
    await feed.publish('m1', headAt(parent as Frame))
  }
  const seen = new Set<number | string>()
  await runReplica(feed, memoryKeyValue(), {
    trie: true,
    rowsMax: 6 * 50,
    inspect: ({ catchingUpTo, heads }) => seen.add(catchingUpTo === undefined ? heads.head.number : 'a plan'),
  })
  assert.deepEqual([...seen], [FIRST, FIRST + 2, FIRST + 3])
})

test('with a trie, a wrong delta is found before a large head change is planned, whatever level it claims', async () => {
  for (const level of ['root', 'receipts'] as const) {
    const feed = new Feed(worldBuilder())
    await feed.begin()
    const forged = difference(genesisWorld, after(genesisWorld, [{ who: 23, balance: 999, slots: [] }]))
    const frames = [{}, {}, forged].map((changes) =>
      feed.chain.next({ ...changes, stateRoot: rootOf(genesisWorld), level }),
    )
    await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(frames.at(-1) as Frame))
    const kv = memoryKeyValue()
    for (const start of ['first', 'second']) {
      await assert.rejects(
        runReplica(feed, kv, { trie: true, rowsMax: 1 }),
        /^Error: halted: state root mismatch/,
      )
      assert.ok(!isMidCommit(kv), `${level}, ${start} start`)
    }
  }
})

test('a long branch from one record is split at the row limit, and a short one takes one transaction', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames = feed.branch(undefined, '', 32)
  const top = frames.at(-1) as Frame
  await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(top))
  for (const [rowsMax, transactions] of [
    [10_000, 1],
    [200, 5],
  ] as const) {
    const heads: number[] = []
    const kv = memoryKeyValue()
    await runReplica(feed, kv, {
      rowsMax,
      atOnce: 1_000,
      inspect({ heads: { head } }) {
        if (head.number !== heads.at(-1)) heads.push(head.number)
      },
    })
    const storeView = openStore(kv, { compress: stored }).view()
    assert.deepEqual(storeView.heads.head, refOf(top.block.header))
    assert.equal(storeView.catchingUpTo, undefined)
    storeView.release()
    assert.equal(heads.at(-1), 32)
    assert.equal(heads.filter((number) => number > 0).length, transactions, heads.join())
  }
})

test('a burst of blocks with one head event each never takes the replica out of service', async () => {
  const feed = new Feed()
  await feed.begin()
  for (const frame of feed.branch(undefined, '', 20))
    await feed.publish('m1', ...partsOf(frame), headAt(frame))
  const marks = new Set<number | undefined>()
  await runReplica(feed, memoryKeyValue(), {
    rowsMax: 150,
    atOnce: 1_000,
    inspect: ({ catchingUpTo }) => void marks.add(catchingUpTo),
  })
  assert.deepEqual([...marks], [undefined])
})

test('consecutive heads share a transaction only up to the row count of a mainnet block', async () => {
  const feed = new Feed()
  await feed.begin()
  // A slot counts as two rows, so two of these blocks reach the limit.
  const slots = Array.from({ length: BATCHED_ROWS_MAX / 4 }, (_, i) => ({
    address: address(1 + (i >> 8)),
    key: word(i & 0xff),
  }))
  let parent: Frame | undefined
  for (let number = 1; number <= 5; number++) {
    const changes = slots.map((slot) => ({ ...slot, value: word(number) }))
    parent = feed.chain.next({ parent: parent ?? feed.chain.genesis, slots: changes })
    await feed.publish('m1', ...partsOf(parent), headAt(parent))
  }
  const stops = new Set<number>()
  await runReplica(feed, memoryKeyValue(), {
    atOnce: 1_000,
    inspect: ({ heads }) => stops.add(heads.head.number),
  })
  assert.deepEqual([...stops], [0, 2, 4, 5])
})
