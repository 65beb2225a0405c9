/**
 * Tests calls that outlive a store view on a compute worker, against a real store with a trie that keeps
 * committing blocks.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { bigintTo, fromUtf8, joinParts, toHex } from '#base/lib/bytes.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { readBody } from '#ethereum/rpc/server/envelope.ts'
import { openStore } from '#store/open-store.ts'
import { stored } from '#store/testing/stored.ts'
import {
  ADDRESSES,
  after,
  difference,
  FIRST,
  genesisWorld,
  rootOf,
  SLOTS,
  type World,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import {
  CANCELLED_BYTES,
  type ComputeJobResult,
  type ComputeJob,
  type HeavyCall,
  createCancelFlag,
} from './compute-messages.ts'
import { startComputeWorker } from './compute-worker.ts'

const BLOCKS = 30
const WHO = 8
/** Clock readings between two renewals of the view. */
const READS_PER_VIEW = 7
const VIEW_MS = 500

/** An on-disk store with some blocks, and a compute worker whose clock the test controls. */
function compute() {
  const folder = mkdtempSync(join(tmpdir(), 'drover-long-calls-'))
  const kv = openLmdb({ path: join(folder, 'store'), mode: 'writer', durable: false })
  const store = openStore(kv, { compress: stored, trie: true })
  const builder = worldBuilder()
  store.initialise(builder.identity, builder.genesis)
  let world: World = genesisWorld
  let number = FIRST
  const add = () => {
    number++
    const next = after(world, [
      { who: WHO, balance: number, slots: SLOTS.map((_, slot) => [slot, 1 + ((number + slot) % 3)]) },
    ])
    const log = {
      address: ADDRESSES[WHO] as Uint8Array,
      topics: [bigintTo(BigInt(number), 32)],
      data: new Uint8Array(3),
    }
    const frame = builder.next({
      ...difference(world, next),
      stateRoot: rootOf(next),
      logs: [[log, log], [log]],
    })
    world = next
    store.commit((writer) => writer.apply(frame))
    return refOf(frame.block.header)
  }
  const head = Array.from({ length: BLOCKS }, add).at(-1) as ReturnType<typeof add>

  let bound = 0
  let looks = 0
  let stepMs = 0
  const clock: Clock = { ...createVirtualClock(), nowMs: () => ++looks * stepMs }
  const orders: ((order: ComputeJob) => void)[] = []
  const results: ComputeJobResult[] = []
  startComputeWorker(
    { ...REPLICA_DEFAULTS, clientVersion: 'test', callGasMax: 50_000_000, callTimeMaxMs: 300_000 },
    {
      openStore: () => ({
        ...store,
        view() {
          bound++
          return store.view()
        },
      }),
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
      config: builder.genesis.config,
      clock,
      log: silent,
      meter: createMeterRegistry(),
      cancelled: createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES)),
      queue: { post: (result) => void results.push(result), onMessage: (take) => void orders.push(take) },
    },
  )
  /** @param steps how far the clock advances on each read */
  const run = (method: string, params: readonly unknown[], steps: number) => {
    stepMs = steps
    bound = 0
    const body = readBody(utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })))
    assert.ok(body.kind === 'calls' && body.items[0]?.kind === 'call')
    const at = { position: 1, head, safe: head, finalized: head }
    // A scan ends its turn with its progress, and is resumed from there.
    for (let call: HeavyCall = body.items[0].call; ;) {
      orders[0]?.({ job: results.length + 1, call, head: at })
      const outcome = results.at(-1)?.outcome
      assert.ok(outcome?.kind === 'responded', outcome?.kind)
      if (outcome.progress === undefined) return { text: textOf(outcome.item), bound }
      call = { ...call, resumed: outcome.progress }
    }
  }
  const close = async () => {
    await kv.close()
    rmSync(folder, { recursive: true })
  }
  return { add, run, close }
}

function textOf(item: ResponseItem): string {
  if (item.kind === 'encoded') return fromUtf8(joinParts(item.parts))
  return 'json' in item ? item.json : assert.fail(item.kind)
}

test('a call returns the same result when its view is renewed while blocks are committed', async () => {
  // Use two stores with the same blocks, so that neither run benefits from the other's cache.
  const still = compute()
  const moving = compute()
  const who = toHex(ADDRESSES[WHO] as Uint8Array)
  const slots = SLOTS.map((slot) => toHex(slot))
  const old = `0x${(FIRST + 3).toString(16)}`
  const calls: readonly (readonly [method: string, ...params: unknown[]])[] = [
    ['eth_getProof', who, slots, 'latest'],
    ['eth_getProof', who, slots, old],
    ['eth_getStorageValues', { [who]: slots }, old],
    ['eth_getLogs', { fromBlock: old, toBlock: 'latest' }],
    ['eth_feeHistory', '0x400', 'latest', [10, 50]],
    ['eth_getBlockReceipts', old],
    ['debug_getRawReceipts', old],
  ]
  for (const [method, ...params] of calls) {
    const quick = still.run(method, params, 0)
    assert.doesNotMatch(quick.text, /"error"/, method)
    assert.equal(quick.bound, 1)
    moving.add()
    const slow = moving.run(method, params, VIEW_MS / READS_PER_VIEW)
    assert.equal(slow.text, quick.text, method)
    if (!method.endsWith('Receipts')) assert.ok(slow.bound > 1, `${method} has bound its view anew`)
  }
  await still.close()
  await moving.close()
})
