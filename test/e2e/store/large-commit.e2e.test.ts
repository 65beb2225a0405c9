/** Tests head changes and reorgs that need several LMDB transactions, while another thread reads. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Worker } from 'node:worker_threads'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { bigintFrom, bigintTo } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { Applier } from '#replica/sync/follow/applier.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { estimateRows, ROWS_PER_COMMIT_MAX } from '#store/progress/commit-size.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { allRows } from '#replica/sync/testing/history.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'

const directory = mkdtempSync(join(tmpdir(), 'drover-large-switch-'))
after(() => rmSync(directory, { recursive: true }))

const SLOTS = 1_500
const KEY_SPACE = 1n << 256n

/** Returns a key at a pseudo-random position in the table. */
const slotKey = (n: number): Uint8Array =>
  bigintTo(
    (BigInt(n) * 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835_1082_276b_f3a2_7251_f86c_6a11_d0c1_8e95n) %
      KEY_SPACE,
    32,
  )
const account = (number: number) => ({
  address: makeAddress(7),
  after: { nonce: BigInt(number), balance: BigInt(number), codeHash: new Uint8Array(32) },
})

/** Builds a branch whose blocks have about as many rows as mainnet blocks. */
function branch(feed: Feed, parent: Frame | undefined, extra: string, length: number): Frame[] {
  const frames: Frame[] = []
  const first = parent?.block.header.number ?? 0
  for (let number = first + 1; number <= first + length; number++) {
    const slots = Array.from({ length: SLOTS }, (_, i) => ({
      address: makeAddress(7),
      key: slotKey(((number % 3) * SLOTS) / 2 + i),
      value: bigintTo(BigInt(number), 32),
    }))
    const on = frames.at(-1) ?? parent ?? feed.chain.genesis
    frames.push(feed.chain.next({ parent: on, extra, accounts: [account(number)], slots, logs: [[], []] }))
  }
  return frames
}

async function applierOver(feed: Feed, kv: KeyValue, commitRowsMax?: number): Promise<Applier> {
  const store = openStore(kv, { compress: stored })
  const deps = {
    store,
    compress: stored,
    clock: createVirtualClock(),
    log: silent,
    moved: () => {},
    sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    metrics: createApplierMetrics(createMeterRegistry()),
  }
  const options = { horizon: { kind: 'blocks', blocks: 128 }, verify: 'digest' } as const
  const startingPoint = await prepareStore(store, feed.chain.genesis, feed.log, new AbortController().signal)
  return new Applier(
    { ...options, ...(commitRowsMax !== undefined && { commitRowsMax }) },
    deps,
    startingPoint,
  )
}

async function takeAll(feed: Feed, applier: Applier): Promise<void> {
  const { next } = await feed.log.bounds()
  while (applier.position() < next) applier.apply(await feed.log.read(applier.position(), { maxBytes: 1e9 }))
}

test('a reader thread sees only branch tips while large branches are applied and undone on LMDB', async () => {
  const feed = new Feed()
  await feed.begin()
  const old = branch(feed, undefined, 'old', 14)
  const other = branch(feed, old[0], 'other', 16)
  assert.ok(13 * estimateRows(old[0]) > ROWS_PER_COMMIT_MAX, 'each branch is above the limit')
  const path = join(directory, 'switch')
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  const applier = await applierOver(feed, kv)
  const ends = [feed.chain.genesis.header.hash, ...[old, other].map((it) => it.at(-1)?.block.header.hash)]
  const stop = new Int32Array(new SharedArrayBuffer(4))
  const worker = new Worker(new URL('./heads-reading-thread.ts', import.meta.url), {
    workerData: { path, ends, stop },
  })
  const ended = once(worker, 'exit')
  const failed = Promise.withResolvers<never>()
  worker.on('error', failed.reject)
  const seen = (hash: string | undefined): Promise<void> =>
    Promise.race([
      failed.promise,
      new Promise<void>((resolve) => {
        worker.on('message', (reported) => reported === hash && resolve())
      }),
    ])
  await seen(ends[0])
  for (const [i, frames] of [old, other].entries()) {
    await feed.publish('m1', ...frames.flatMap((frame) => partsOf(frame)), headAt(frames.at(-1) as Frame))
    const shown = seen(ends[i + 1])
    await takeAll(feed, applier)
    await shown
  }
  Atomics.store(stop, 0, 1)
  await ended
  while (applier.compact());
  const whole = memoryKeyValue()
  const atOnce = await applierOver(feed, whole, Number.POSITIVE_INFINITY)
  await takeAll(feed, atOnce)
  while (atOnce.compact());
  const found = allRows(kv)
  const expected = allRows(whole)
  for (const table of Object.keys(expected) as (keyof typeof expected)[])
    assert.deepEqual(found[table], expected[table], table)
  await kv.close()
})

test('the applier commits a single block above the row limit in one LMDB transaction', async () => {
  const BEFORE = 150_000
  const CHANGED = 22_000
  const address = makeAddress(7)
  const value = bigintTo(1n, 32)
  const builder = createChainBuilder({
    slots: Array.from({ length: BEFORE }, (_, i) => ({ address, key: slotKey(i), value })),
  })
  const kv = openLmdb({ path: join(directory, 'block'), mode: 'writer', durable: false })
  const store = openStore(kv, { compress: stored })
  store.initialise(builder.identity, builder.genesis)
  const slots = Array.from({ length: CHANGED }, (_, i) => ({
    address,
    key: slotKey(i * 9), // some existing and some new slots
    value: bigintTo(2n, 32),
  }))
  const log = { address, topics: [slotKey(1)], data: new Uint8Array(100) }
  const frame = builder.next({ slots, logs: [Array.from({ length: 1_000 }, () => log)] })
  assert.ok(estimateRows(frame) > 45_000)
  const slot = new Uint8Array(32)
  const valueAt = (number: number, key: Uint8Array): bigint => {
    const storeView = store.view()
    storeView.stateAt(number).slot(address, key, slot)
    storeView.release()
    return bigintFrom(slot)
  }
  store.commit((writer) => writer.apply(frame))
  for (const { key } of slots) assert.equal(valueAt(1, key), 2n)
  store.commit((writer) => void writer.undo())
  for (const [i, { key }] of slots.entries()) assert.equal(valueAt(0, key), i * 9 < BEFORE ? 1n : 0n)
  await kv.close()
})
