/** Proves, applies and traces blocks on a disk with drawn cold pages, and compares the results with warm ones. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import type { DynamicFeeTransaction } from '#ethereum/chain/transaction/transaction.ts'
import { prefetchBlock } from '#ethereum/evm/block/prefetch-block.ts'
import { sealBlock } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock, type WorldAccount } from '#ethereum/evm/testing/world.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { alwaysWarm } from '#base/io/storage/page-cache.ts'
import { bigintFrom, fromHex, toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openStore } from '#store/open-store.ts'
import { dumpRows } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { ColdDisk } from '#test/support/cold-disk.ts'
import { LocalProver } from '#master/execute/local-prover.ts'
import { silent } from '#base/io/logger.ts'
import { unpaced } from '#base/lib/pace.ts'
import { runCall } from '#replica/rpc/call/run-call.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView } from '#store/store.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'

/** Increments the slot that the caller's slot points to, so its second read depends on the first. */
const COUNTER = fromHex('0x33548054600101905500')
const SENDERS = Array.from({ length: 160 }, (_, i) => 100 + i)

function genesis() {
  const storage = Object.fromEntries(SENDERS.map((n) => [bigintFrom(address(n)), BigInt(n % 70)]))
  const accounts: Record<number, WorldAccount> = { 1: { code: COUNTER, storage } }
  for (const n of SENDERS) accounts[n] = { balance: 10n ** 18n }
  return createWorld(accounts, 'shanghai')
}

const world = genesis()
const chain = { ...genesis() }
const blocks = [SENDERS.slice(0, 80), SENDERS.slice(80)].map((senders) => {
  const parent = refOf(chain.header)
  const draft = nextBlock(
    chain,
    senders.map((n) => ({
      from: address(n),
      to: address(n % 4 ? 1 : 1_000 + n),
      nonce: 0,
      value: BigInt(n),
    })),
    senders.map((n) => ({ index: 0n, validatorIndex: 0n, address: address(2_000 + n), amount: 1n })),
  )
  const transactions = draft.transactions.map((one) =>
    decodeTransaction(encodeTransaction(one as DynamicFeeTransaction)),
  )
  const block = sealBlock({ ...draft, transactions }, chain)
  chain.header = block.header
  return { block, parent }
})

/** Proves both blocks, and applies, traces and merges them. Before each phase, `share` of the state's pages become cold. */
function run(seed: number, share: number) {
  const memory = memoryKeyValue()
  const disk = new ColdDisk()
  const random = createPrng(seed)
  // Without a state cache, so that each phase reads from the disk.
  const store = openStore(disk.mount(memory), { compress: stored, trie: true, cachedSlotsMax: 0 })
  const { header, config, view, rules } = world
  const codes = [...view.codes].map(([hash, code]) => ({ hash: fromHex(hash), code }))
  store.initialise(
    { cluster: 'test', chainId: 1n, genesisHash: header.hash, generation: 1, feed: 'test' },
    { header, config, ...view.contents(), codes },
  )
  const phases: (ColdDisk['counts'] & { readonly name: string })[] = []
  const phase = <T>(name: string, work: () => T): T => {
    disk.evict(random, share, ['accounts', 'storage', 'code', 'trie'])
    const result = work()
    phases.push({ name, ...disk.counts })
    return result
  }
  const prover = new LocalProver(store, stored)
  const frames = blocks.map(({ block, parent }): Frame => {
    const proof = phase('prove', () => prover.prove(block, rules, parent))
    assert.ok('frame' in proof)
    assert.equal(proof.isFlatStateWrong, false, 'a guess has reached the state cache')
    return proof.frame
  })
  for (const frame of frames) phase('apply', () => store.commit((writer) => writer.apply(frame)))
  const traces = [
    ['debug_traceBlockByNumber', '0x1'] as const,
    ['debug_traceTransaction', toHex(frames[1]?.block.transactions.at(-1)?.hash as Uint8Array)] as const,
  ].map(([method, of]) => phase(method, () => withView(store, (storeView) => trace(storeView, method, of))))
  phase('merge', () => store.flushDiffLayers())
  return {
    phases,
    result: { frames: frames.map((frame) => encodeFrame(frame, stored)), traces, rows: dumpRows(memory) },
  }
}

function trace(storeView: StoreView, method: string, of: string) {
  const context = {
    storeView,
    head: { position: 0, ...storeView.heads },
    announcedNumber: storeView.heads.head.number,
    config: world.config,
    cache: createResultCache(1e6, createMeterRegistry()),
    settings: DEFAULT_SETTINGS,
    gasMax: 1_000_000n,
    options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 1_000 },
    nowMs: () => 0,
    pace: unpaced,
  }
  const params = [of, { tracer: 'prestateTracer' }]
  const call = { idText: '1', method, params, requestText: '', notification: false }
  const attempt = runCall(call, context, createMethods('test'), silent)
  assert.ok('item' in attempt && attempt.errorCode === undefined && attempt.item.kind !== 'forward')
  return attempt.item
}

test('cold pages change neither the frame of a block, nor its traces, nor the rows that it leaves', () => {
  const { result } = run(0, 0)
  for (let seed = 1; seed <= 8; seed++)
    assert.deepEqual(run(seed, (seed / 8) ** 2).result, result, `seed ${seed}`)
})

test('proving, applying, tracing and merging overlap their cold reads', () => {
  for (const phase of run(1, 1).phases)
    assert.ok(10 * (phase.rounds + phase.blockingReads) < phase.loads, JSON.stringify(phase))
})

test('prefetch finds cold items behind warm ones, and outlasts an early pause', () => {
  const disk = new ColdDisk()
  const tx = disk.mount(memoryKeyValue()).read()
  disk.evict(createPrng(1), 1, ['storage'])
  disk.pageCache.prefetch([...Array(256).keys()], (i) => {
    disk.nowMs = 30
    tx.get(i < 100 ? 'accounts' : 'storage', Uint8Array.of(i))
  })
  tx.release()
  assert.equal(disk.counts.loads, 156)
})

test('prefetchBlock runs only a few transactions if their state is in memory', (t) => {
  const { view, rules } = genesis()
  const { mock } = t.mock.method(view, 'slot')
  for (const { block } of blocks) prefetchBlock(block, rules, { view, pageCache: alwaysWarm() })
  assert.ok(mock.callCount() <= SENDERS.length / 10)
})
