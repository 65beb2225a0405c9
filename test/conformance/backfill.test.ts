/**
 * Tests block backfill (`--block-history`) in virtual time on the conformance chain, which has every fork,
 * ommers, and receipts with state roots.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { decodeFrame, encodeFrame } from '#feed/codec/frame.ts'
import { fromUtf8, joinParts, utf8 } from '#lib/bytes.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { linkStatus } from '#replica/rpc/server/link-status.ts'
import { createServedHeads } from '#replica/rpc/view/served-heads.ts'
import { runBackfill, type BackfillDeps } from '#replica/sync/backfill/backfill.ts'
import type { CallClient } from '#replica/sync/backfill/fetch-block.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { serveBackfillBlock, createBackfillClient } from '#replica/state-sync/serve/backfill.ts'
import { createStateResponder, createStateRequester, type BackfillBlock } from '#link/codec/state-sync.ts'
import { needs } from '#test/support/prerequisites.ts'
import { assertSameAnswers, NO_RULES, readClientBlock, replicaOn } from '#test/support/without-rules.ts'
import { SUITE, suiteChain } from './suite-handler.ts'
import { DEFAULT_SETTINGS } from '#rpc/settings.ts'

const BASE = 54
const BLOCK_MS = 10
const compress = createZstd()
const skip = needs('execution-apis')
let executed: ReturnType<typeof suiteChain> | undefined

type Tamper = (json: string, method: string) => string
const untampered: Tamper = (json) => json

/**
 * Creates a store that starts at the chain's last block. The execution client takes BLOCK_MS to return each
 * block.
 */
function attached() {
  const chain = (executed ??= suiteChain())
  const whole = openStore(chain.kv, { compress })
  whole.commit((writer) => void writer.index(1e9))
  const { handle } = chain.rpcHandler()
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress })
  const known = whole.snapshot()
  const start = { header: known.header(BASE) ?? assert.fail(), hashesBelow: new Uint8Array() }
  store.initialise(known.identity(), start)
  known.release()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const clock = createVirtualClock()
  const client =
    (tamper: Tamper): CallClient =>
    async (method, params) => {
      if (method === 'eth_getBlockByHash') await clock.sleep(BLOCK_MS)
      const got = await handle(
        utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })),
        new AbortController(),
      )
      const [item] = 'items' in got ? got.items : []
      const json =
        item?.kind === 'encoded'
          ? fromUtf8(joinParts(item.parts))
          : item?.kind === 'responded'
            ? item.json
            : assert.fail()
      return JSON.parse(tamper(json, method)).result
    }
  return {
    kv,
    store,
    sharedStatus,
    clock,
    start,
    whole: chain.kv,
    ask: (method: string, ...params: readonly unknown[]) => client(untampered)(method, params),
    /** Runs the replica from start to stop, and returns the last values of its gauges. */
    async run(
      ms: number,
      {
        blocks = Number.POSITIVE_INFINITY,
        lies = [untampered],
        hasSpace = true,
        hasRules = true,
        members = undefined as BackfillDeps['members'],
      } = {},
    ) {
      const [meter, abort] = [createMeterRegistry(), new AbortController()]
      const { config } = parseGenesis(readFileSync(join(SUITE, 'genesis.json'), 'utf8'))
      const deps = {
        store,
        config: hasRules ? config : NO_RULES,
        clock,
        meter,
        log: silent,
        clients: lies.map(client),
        members,
        sharedStatus,
        hasFreeSpace: () => hasSpace,
      }
      const running = runBackfill(
        { blocks, loadPercent: 10 },
        { ...deps, commit: (change) => store.commit(change) > 0 },
        abort.signal,
      )
      await clock.advance(ms)
      abort.abort()
      await Promise.all([clock.advance(1_000), running])
      const gauge = (name: string): number =>
        Number(new RegExp(`^drover_replica_backfill_${name} (.*)`, 'm').exec(meter.render())?.[1])
      return { oldest: gauge('oldest_block'), seconds: gauge('remaining_seconds') }
    },
  }
}

/**
 * Reads a store's chain for comparison. Rows of `bodies` also record a block's source, so decoded blocks are
 * compared instead.
 */
function chainOf(kv: KeyValue) {
  const { headers, blockHashes, hashes, transactions, receipts, logs, postings } = dumpTables(kv)
  const snapshot = openStore(kv, { compress }).snapshot()
  const blocks = Array.from({ length: BASE + 1 }, (_, number) => snapshot.block(number))
  snapshot.release()
  return { headers, blockHashes, hashes, transactions, receipts, logs, postings, blocks }
}

test(
  'backfill across restarts yields the same blocks and index as execution, even if the client reports wrong senders',
  skip,
  async () => {
    const { kv, whole, run } = attached()
    const lies = [(json: string) => json.replaceAll(/"from":"0x../g, '"from":"0x00')]
    for (let incarnation = 0; incarnation < 20; incarnation++) await run(305, { lies })
    assert.deepEqual(chainOf(kv), chainOf(whole))
  },
)

test(
  'backfill respects its duty cycle, block limit and free disk space, and starts over with its store',
  skip,
  async () => {
    const { store, sharedStatus, clock, start, run } = attached()
    assert.equal((await run(3_000, { hasSpace: false })).oldest, BASE + 1)
    assert.deepEqual(await run(1_505), { oldest: 40, seconds: 4 })
    const { chainFrom, backfilledFrom, syncProgress } = linkStatus({
      settings: DEFAULT_SETTINGS,
      store,
      sharedStatus,
      clock,
      served: createServedHeads('eager'),
      decided: [],
    })
    assert.deepEqual(
      [chainFrom, backfilledFrom, syncProgress],
      [55, 40, [{ what: 'history', permille: 272, secondsLeft: 4 }]],
    )
    assert.deepEqual(await run(3_000, { blocks: 20 }), { oldest: 35, seconds: 0 })
    store.commit((writer) => writer.restartAt(start))
    store.finishRestart()
    assert.equal((await run(3_000, { blocks: 2 })).oldest, BASE - 1)
  },
)

const TAMPERINGS: Readonly<Record<string, Tamper>> = {
  'a tampered header': (json) => json.replace('"extraData":"0x', '$&00'),
  'a tampered transaction': (json) => json.replace('"input":"0x', '$&00'),
  'a tampered withdrawal': (json) => json.replace('"amount":"0x', '$&1'),
  'a tampered list of ommers': (json) => json.replace(/"uncles":\[.*?\]/, '"uncles":[]'),
  'a tampered log': (json) => json.replace('"data":"0x', '$&00'),
  'a tampered blob gas price': (json) => json.replaceAll('"blobGasPrice":"0x', '$&1'),
  'a tampered list of receipts': (json, method) =>
    method === 'eth_getBlockReceipts' ? '{"result":[]}' : json,
}
for (const [what, tamper] of Object.entries(TAMPERINGS))
  test(`backfill stops at ${what} until another master returns the correct one`, skip, async () => {
    const { kv, whole, run } = attached()
    assert.ok((await run(7_000, { lies: [tamper] })).oldest > 0)
    await run(8_000, { lies: [tamper, untampered] })
    assert.deepEqual(chainOf(kv), chainOf(whole))
  })

/** Creates a replica that backfills from another replica. */
function backfillingFrom(serve: (hash: Uint8Array) => BackfillBlock) {
  const target = attached()
  const call = async () => createStateRequester(createStateResponder({ block: ({ hash }) => serve(hash) }))
  const members = createBackfillClient(
    () => ['r1'],
    { call, clock: target.clock },
    new AbortController().signal,
  )
  return { ...target, run: (ms: number, tamper: Tamper) => target.run(ms, { members, lies: [tamper] }) }
}

test(
  'a replica waits for a backfilling peer, and queries an execution client only for blocks that the peer will not have',
  skip,
  async () => {
    const source = attached()
    let isCopying = true
    const { kv, whole, run } = backfillingFrom((hash) => serveBackfillBlock(source.store, hash, isCopying))
    await source.run(1_505)
    assert.equal((await run(5_000, () => assert.fail('the client is asked'))).oldest, 40)
    isCopying = false
    await run(8_000, untampered)
    assert.deepEqual(chainOf(kv), chainOf(whole))
  },
)

test('backfill also verifies blocks from another replica', skip, async () => {
  const source = attached()
  await source.run(8_000)
  let first: BackfillBlock | undefined
  for (const alter of [
    (given: BackfillBlock) => (first ??= given),
    (given: BackfillBlock) => {
      const frame = decodeFrame(given.frame, compress)
      return { ...given, frame: encodeFrame({ ...frame, receipts: frame.receipts.toReversed() }, compress) }
    },
  ]) {
    const { kv, whole, run } = backfillingFrom((hash) => alter(serveBackfillBlock(source.store, hash, false)))
    await run(70_000, untampered)
    assert.deepEqual(chainOf(kv), chainOf(whole))
  }
})

test(
  'blocks without rules are backfilled from a client, and from there by another replica',
  skip,
  async () => {
    const source = attached()
    assert.equal((await source.run(8_000, { hasRules: false })).oldest, 0)
    const target = backfillingFrom((hash) => serveBackfillBlock(source.store, hash, false))
    assert.equal((await target.run(8_000, () => assert.fail('the client is asked'))).oldest, 0)
    const replica = replicaOn(target.store)
    for (let number = 0; number <= BASE; number++)
      await assertSameAnswers(replica, await readClientBlock(source.ask, number))
  },
)
