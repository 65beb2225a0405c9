/**
 * Tests block backfill (`--block-history`) in virtual time on the conformance chain, which has every fork,
 * ommers, and receipts with state roots.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { isActive } from '#ethereum/chain/fork/rules.ts'
import { decodeFrame, encodeFrame } from '#cluster/feed/codec/frame.ts'
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { linkStatus } from '#replica/rpc/server/link-status.ts'
import { createServedHeads } from '#replica/rpc/view/served-heads.ts'
import { runBackfill, type BackfillDeps } from '#replica/backfill/backfill.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { createRangePreparer } from '#replica/backfill/prepare-range.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { withView } from '#store/store.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createBlockSource } from '#replica/backfill/block-source.ts'
import { askForBlocks, PeerRanges } from '#replica/backfill/peer-ranges.ts'
import { createBlockServer } from '#replica/state-sync/serve/backfill.ts'
import {
  createStateResponder,
  createStateRequester,
  type BlockRange,
} from '#cluster/link/codec/state-sync.ts'
import { needs } from '#test/support/prerequisites.ts'
import { assertSameAnswers, NO_RULES, readClientBlock, replicaOn } from '#test/support/without-rules.ts'
import { SUITE, suiteChain } from './suite-handler.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'

const BASE = 54
const BLOCK_MS = 10
const compress = createZstd()
const skip = needs('execution-apis')
let executed: ReturnType<typeof suiteChain> | undefined

/** Changes the response to a call about the block `number`. */
type Tamper = (json: string, method: string, number: number) => string
const untampered: Tamper = (json) => json
const errorOf = (code: number, message: string): string => JSON.stringify({ error: { code, message } })
/** A node without the debug namespace. */
const jsonOnly =
  (tamper: Tamper): Tamper =>
  (json, method, number) =>
    method.startsWith('debug_') ? errorOf(-32601, 'method not found') : tamper(json, method, number)
const unreachable: Tamper = () => {
  throw new Fault('backfill/unavailable', 'the master is unreachable')
}

/** Creates a store that starts at the chain's last block. The node takes BLOCK_MS for each call. */
function attached() {
  const chain = (executed ??= suiteChain())
  const whole = openStore(chain.kv, { compress })
  whole.commit((writer) => void writer.index(1e9))
  while (withView(whole, (storeView) => storeView.nextMaintenanceTask()) === 'joinPostings')
    whole.commit((writer) => writer.joinPostings(1e9))
  const clock = createVirtualClock()
  const { handle } = chain.rpcHandler(clock)
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress })
  const known = whole.view()
  const start = { header: known.header(BASE) ?? assert.fail(), hashesBelow: new Uint8Array() }
  store.initialise(known.identity(), start)
  known.release()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const calls: { method: string; atMs: number }[] = []
  const client =
    (tamper: Tamper): CallClient =>
    async (method, params) => {
      const got = await handle(
        utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })),
        new AbortController(),
      )
      const [item] = 'items' in got ? got.items : []
      assert.ok(item?.kind === 'encoded' || item?.kind === 'responded')
      const json = item.kind === 'encoded' ? fromUtf8(joinParts(item.parts)) : item.json
      const block = String(params[method === 'eth_feeHistory' ? 1 : 0])
      const byHash = withView(whole, (one) =>
        block.length === 66 ? one.numberOf(block as never) : undefined,
      )
      return JSON.parse(tamper(json, method, byHash ?? Number(block)))
    }
  const slowClient =
    (tamper: Tamper): CallClient =>
    async (method, params) => {
      calls.push({ method, atMs: clock.nowMs() })
      await clock.sleep(BLOCK_MS)
      return client(tamper)(method, params)
    }
  return {
    kv,
    store,
    sharedStatus,
    clock,
    start,
    whole: chain.kv,
    calls,
    ask: (method: string, ...params: readonly unknown[]) =>
      client(untampered)(method, params).then(({ result }) => result),
    /** Runs the replica from start to stop, and returns its last gauges and conditions, and what it logged. */
    async run(
      ms: number,
      {
        blocks = Number.POSITIVE_INFINITY,
        lies = [untampered],
        loadPercent = 10,
        hasSpace = true,
        hasRules = true,
        members = undefined as BackfillDeps['members'],
      } = {},
    ) {
      const meter = createMeterRegistry()
      const abort = new AbortController()
      const { config } = parseGenesis(readFileSync(join(SUITE, 'genesis.json'), 'utf8'))
      const logged: string[] = []
      const note = (message: string): void => void logged.push(message)
      const log: Logger = { ...silent, info: note, warn: note }
      const prepare = createRangePreparer({
        clientOf: (master) => slowClient(lies[Number(master)] ?? assert.fail()),
        config: hasRules ? config : NO_RULES,
        compress,
        clock,
      })
      const running = runBackfill(
        { window: () => ({ kind: 'blocks', blocks: blocks - 1 }), loadPercent },
        {
          store,
          commit: (change) => store.commit(change) > 0,
          clock,
          meter,
          condition: createApplierMetrics(meter).condition,
          log,
          masters: () => lies.map((_, index) => String(index)),
          members,
          workers: { rangesMax: 4, prepare, release() {} },
          sharedStatus,
          hasFreeSpace: () => hasSpace,
        },
        abort.signal,
      )
      await clock.advance(ms)
      abort.abort()
      await Promise.all([clock.advance(1_000), running])
      const gauge = (name: string): number =>
        Number(new RegExp(`^drover_replica_backfill_${name} (.*)`, 'm').exec(meter.render())?.[1])
      const active = [...meter.render().matchAll(/^drover_replica_condition\{code="(.*)"\} 1/gm)]
      const conditions = active.map(([, code]) => code)
      assert.deepEqual(sharedStatus.conditions(), conditions)
      sharedStatus.setBackfillConditions([])
      return { oldest: gauge('oldest_block'), seconds: gauge('remaining_seconds'), conditions, logged }
    },
  }
}

/**
 * Reads a store's chain for comparison. Rows of `bodies` also record a block's source, so decoded blocks are
 * compared instead.
 */
function chainOf(kv: KeyValue) {
  const { headers, blockHashes, hashes, transactions, receipts, logs, postings } = dumpTables(kv)
  const storeView = openStore(kv, { compress }).view()
  const blocks = Array.from({ length: BASE + 1 }, (_, number) => storeView.block(number))
  storeView.release()
  return { headers, blockHashes, hashes, transactions, receipts, logs, postings, blocks }
}

const wrongSenders: Tamper = (json) => json.replaceAll(/"from":"0x../g, '"from":"0x00')
for (const [form, tamper] of Object.entries({ RLP: untampered, JSON: jsonOnly(wrongSenders) }))
  for (const loadPercent of [10, 100])
    test(
      `backfill from ${form} at ${loadPercent} % yields the same blocks and index as execution, across restarts`,
      skip,
      async () => {
        const { kv, whole, run } = attached()
        let incarnations = 0
        // The stop falls into a different step of a round each time.
        while ((await run(45 + 7 * incarnations++, { lies: [tamper], loadPercent })).oldest > 0);
        await run(100)
        assert.ok(incarnations > 1)
        assert.deepEqual(chainOf(kv), chainOf(whole))
      },
    )

test('backfill requests ranges as RLP and in parallel, with two calls for a block', skip, async () => {
  const { calls, run } = attached()
  assert.equal((await run(20 * BLOCK_MS, { loadPercent: 100 })).oldest, 0)
  const counts = Map.groupBy(calls, ({ method }) => method)
  assert.deepEqual([...counts.keys()].sort(), ['debug_getRawBlock', 'debug_getRawReceipts', 'eth_feeHistory'])
  assert.equal(counts.get('debug_getRawBlock')?.length, BASE + 1)
  assert.equal(counts.get('debug_getRawReceipts')?.length, BASE + 1)
  assert.ok((counts.get('eth_feeHistory')?.length ?? 0) <= 2)
})

for (const loadPercent of [5, 10, 25])
  test(`backfill keeps the node busy for ${loadPercent} % of the time`, skip, async () => {
    const { calls, run } = attached()
    await run(10_000, { blocks: 50, loadPercent })
    // The first block is not followed by a pause, and the last round has a single block.
    const [, ...starts] = new Set(calls.map(({ atMs }) => atMs))
    const share = (100 * BLOCK_MS * (starts.length - 1)) / ((starts.at(-1) ?? 0) - (starts[0] ?? 0))
    assert.ok(share > 0.8 * loadPercent && share < 1.1 * loadPercent, `${share} %`)
  })

test(
  'backfill respects its block limit and free disk space, reports its progress, and starts over with its store',
  skip,
  async () => {
    const { store, sharedStatus, clock, start, run } = attached()
    const full = await run(3_000, { hasSpace: false })
    assert.deepEqual([full.oldest, full.conditions], [BASE + 1, ['backfill/stalled']])
    const { oldest, seconds } = await run(200)
    assert.deepEqual([oldest, seconds], [38, 2])
    const { chainFrom, backfilledFrom, syncProgress } = linkStatus({
      settings: DEFAULT_SETTINGS,
      store,
      sharedStatus,
      clock,
      served: createServedHeads(),
      decided: [],
    })
    assert.deepEqual(
      [chainFrom, backfilledFrom, syncProgress],
      [55, 38, [{ what: 'backfill', permille: 309, secondsLeft: 2 }]],
    )
    assert.equal((await run(3_000, { blocks: 20 })).oldest, 35)
    store.commit((writer) => writer.restartAt(start))
    store.finishRestart()
    assert.equal((await run(3_000, { blocks: 2 })).oldest, BASE - 1)
  },
)

/** Changes the last byte of the last hex string, which is in the last withdrawal, transaction or log. */
const changeLastByte = (json: string): string =>
  json.replace(/(.)("\]?\})$/, (_, digit, rest) => `${digit === '1' ? 2 : 1}${rest}`)
const TAMPERINGS: Readonly<Record<string, Tamper>> = {
  'a tampered header': jsonOnly((json) => json.replace('"extraData":"0x', '$&00')),
  'a tampered transaction': jsonOnly((json) => json.replace('"input":"0x', '$&00')),
  'a tampered withdrawal': jsonOnly((json) => json.replace('"amount":"0x', '$&1')),
  'a tampered list of ommers': jsonOnly((json) => json.replace(/"uncles":\[.*?\]/, '"uncles":[]')),
  'a tampered log': jsonOnly((json) => json.replace('"data":"0x', '$&00')),
  'a tampered blob gas price': (json) =>
    json.replaceAll(/"(blobGasPrice|baseFeePerBlobGas)":(\[.*?\]|".*?")/g, (field) =>
      field.replaceAll('"0x', '$&1'),
    ),
  'a tampered list of receipts': jsonOnly((json, method) =>
    method === 'eth_getBlockReceipts' ? '{"result":[]}' : json,
  ),
}
for (const [what, tamper] of Object.entries(TAMPERINGS))
  test(`backfill stops at ${what} until another master returns the correct one`, skip, async () => {
    const { kv, whole, run } = attached()
    assert.ok((await run(7_000, { lies: [tamper] })).oldest > 0)
    await run(8_000, { lies: [tamper, untampered] })
    assert.deepEqual(chainOf(kv), chainOf(whole))
  })

test('backfill takes the JSON of a block whose RLP is tampered with', skip, async () => {
  for (const tampered of ['debug_getRawBlock', 'debug_getRawReceipts'])
    for (const from of [BASE, 41, 30]) {
      const { kv, whole, run } = attached()
      const lie: Tamper = (json, method, number) =>
        method === tampered && number <= from ? changeLastByte(json) : json
      await run(8_000, { lies: [lie] })
      assert.deepEqual(chainOf(kv), chainOf(whole))
    }
})

test('backfill stores no block by number that is not the parent of its child', skip, async () => {
  const { kv, whole, run } = attached()
  const seen = new Map<string, string>()
  // Valid blocks with valid receipts, but at the wrong numbers.
  const lie: Tamper = (json, method, number) => {
    seen.set(`${method} ${number}`, json)
    return number % 10 === 0 && method.startsWith('debug_')
      ? (seen.get(`${method} ${number + 1}`) ?? json)
      : json
  }
  await run(20_000, { lies: [lie] })
  assert.deepEqual(chainOf(kv), chainOf(whole))
})

const OLDEST_KEPT = 20
const ABOUT_RECEIPTS = /Receipts/
const emptyReceipts = (json: string, method: string) => (ABOUT_RECEIPTS.test(method) ? '{"result":[]}' : json)
/** What nodes respond for a block that they have pruned. */
const PRUNED: Readonly<Record<string, (json: string, method: string) => string>> = {
  "geth's error": () => errorOf(4444, 'pruned history unavailable'),
  "reth's error": () => errorOf(-32001, 'block not found: 0x1'),
  null: () => '{"result":null}',
  'null receipts': (json, method) => (ABOUT_RECEIPTS.test(method) ? '{"result":null}' : json),
  'empty receipts': emptyReceipts,
  'an empty body': (json, method) =>
    method.startsWith('debug_')
      ? '{"result":null}'
      : json.replace(/"transactions":\[.*\](?=,"(transactionsRoot|uncles)")/, '"transactions":[]'),
}
const prunedBelow =
  (oldest: number, respond = PRUNED['null'] ?? assert.fail()): Tamper =>
  (json, method, number) =>
    number < oldest ? respond(json, method) : json

for (const [what, respond] of Object.entries(PRUNED))
  test(
    `backfill stops where a node responds with ${what}, says so once, and seldom asks again`,
    skip,
    async () => {
      const { calls, run } = attached()
      const { oldest, seconds, conditions, logged } = await run(1_500_000, {
        lies: [prunedBelow(OLDEST_KEPT, respond)],
      })
      assert.deepEqual([oldest, seconds, conditions], [OLDEST_KEPT, 0, ['backfill/pruned']])
      assert.equal(logged.filter((message) => message !== 'backfilling blocks').length, 1)
      const later = calls.filter(({ method, atMs }) => method === 'debug_getRawBlock' && atMs > 10_000)
      assert.equal(later.length, 2)
    },
  )

test('backfill stops at Byzantium if receipts have no state roots, like those of reth', skip, async () => {
  const withStatus = jsonOnly((json) => json.replaceAll(/"root":"0x\w{64}"/g, '"status":"0x1"'))
  const { config } = parseGenesis(readFileSync(join(SUITE, 'genesis.json'), 'utf8'))
  const { oldest, conditions } = await attached().run(60_000, { lies: [withStatus] })
  assert.deepEqual(conditions, ['backfill/pruned'])
  assert.deepEqual(
    [oldest - 1, oldest].map((number) => isActive(config.rulesAt(number, 0), 'byzantium')),
    [false, true],
  )
})

test('backfill tells an unreachable or syncing node from a pruned one', skip, async () => {
  const syncing: Tamper = (_json, _method, number) =>
    Number.isNaN(number) ? '{"result":{"number":"0x3"}}' : '{"result":null}'
  const failing: Tamper = () => errorOf(-32603, 'internal error')
  for (const other of [unreachable, syncing, failing]) {
    const { oldest, conditions } = await attached().run(60_000, { lies: [prunedBelow(OLDEST_KEPT), other] })
    assert.deepEqual([oldest, conditions], [OLDEST_KEPT, ['backfill/stalled']])
  }
})

test('backfill goes as far as the best source, and continues when a better one appears', skip, async () => {
  const source = attached()
  await source.run(8_000, { blocks: BASE - 4 })
  let isPeerUp = false
  let firstClientFrom = 30
  const { clock, store, runWith: run, members: peer } = backfillingFrom(source)
  const members: typeof peer = { ...peer, fetch: async (range) => (isPeerUp ? peer.fetch(range) : undefined) }
  const lies = [
    (json: string, method: string, number: number) => prunedBelow(firstClientFrom)(json, method, number),
    prunedBelow(OLDEST_KEPT),
  ]
  const stops: number[] = []
  const after = (ms: number, change: () => unknown): void =>
    void clock.after(ms, () => {
      stops.push(withView(store, ({ chainFrom }) => chainFrom))
      change()
    })
  after(100_000, () => lies.push(prunedBelow(10)))
  after(200_000, () => (isPeerUp = true))
  after(400_000, () => (firstClientFrom = 0))
  const { oldest, conditions } = await run(1_100_000, { lies, members })
  assert.deepEqual([...stops, oldest, conditions], [OLDEST_KEPT, 10, 5, 0, []])
})

/** Creates a replica that backfills from another replica, whose frames pass through `alter`. */
function backfillingFrom({ store }: ReturnType<typeof attached>, alter = (frame: Uint8Array) => frame) {
  const target = attached()
  const { clock } = target
  const serve = createBlockServer(100, { store, clock, election: () => ({ rank: 0, claim: 'none' }) })
  const blocks = async (range: BlockRange) => {
    const response = await serve(range)
    return { ...response, frames: response.frames.map((frame) => alter(frame)) }
  }
  const dial = async () => createStateRequester(createStateResponder({ blocks }))
  const { signal } = new AbortController()
  const deps = {
    what: 'blocks' as const,
    ask: askForBlocks,
    addresses: () => ['r1'],
    dial,
    clock,
    random: createPrng(1),
    log: silent,
    signal,
  }
  const members = createBlockSource([new PeerRanges({ isAlone: false }, deps)])
  return {
    ...target,
    members,
    runWith: target.run,
    run: (ms: number, tamper: Tamper) => target.run(ms, { members, lies: [tamper] }),
  }
}

test('backfill also verifies blocks from another replica', skip, async () => {
  const source = attached()
  await source.run(8_000)
  let first: Uint8Array | undefined
  for (const alter of [
    (given: Uint8Array) => (first ??= given),
    (given: Uint8Array) => {
      const frame = decodeFrame(given, compress)
      return encodeFrame({ ...frame, receipts: frame.receipts.toReversed() }, compress)
    },
  ]) {
    const { kv, whole, run } = backfillingFrom(source, alter)
    await run(70_000, untampered)
    assert.deepEqual(chainOf(kv), chainOf(whole))
  }
})

test('blocks without rules are backfilled from a node, and from there by another replica', skip, async () => {
  const source = attached()
  assert.equal((await source.run(8_000, { hasRules: false })).oldest, 0)
  const target = backfillingFrom(source)
  assert.equal((await target.run(8_000, () => assert.fail('the node is asked'))).oldest, 0)
  const replica = replicaOn(target.store)
  for (let number = 0; number <= BASE; number++)
    await assertSameAnswers(replica, await readClientBlock(source.ask, number))
})
