/**
 * Tests block backfill (`--block-history`) in virtual time on the conformance chain, which has every fork,
 * ommers, and receipts with state roots.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { fromUtf8, joinParts, utf8 } from '#lib/bytes.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { linkStatus } from '#replica/rpc/server/link-status.ts'
import { createServedHeads } from '#replica/rpc/view/answer-heads.ts'
import { copyOlder, type OlderParts } from '#replica/sync/backfill/copy-older.ts'
import type { Ask } from '#replica/sync/backfill/fetch-older.ts'
import { openStore } from '#store/open-store.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { giveOlder, olderTaker } from '#replica/state-sync/serve/older-blocks.ts'
import { answeringState, askingState, type OlderBlock } from '#link/codec/state-sync.ts'
import { needs } from '#test/support/needs.ts'
import { SUITE, suiteChain } from './suite-answerer.ts'

const BASE = 54
const BLOCK_MS = 10
const compress = createZstd()
const skip = needs('execution-apis')
let executed: ReturnType<typeof suiteChain> | undefined

type Lie = (json: string, method: string) => string
const truth: Lie = (json) => json

/**
 * Creates a store that starts at the chain's last block. The execution client takes BLOCK_MS to return each
 * block.
 */
function attached() {
  const chain = (executed ??= suiteChain())
  const whole = openStore(chain.kv, { compress })
  whole.commit((writer) => void writer.index(1e9))
  const { answer } = chain.answerer()
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress })
  const known = whole.snapshot()
  const start = { header: known.header(BASE) ?? assert.fail(), hashesBelow: new Uint8Array() }
  store.initialise(known.identity(), start)
  known.release()
  const board = createBoard(new SharedArrayBuffer(BOARD_BYTES))
  board.setReady()
  const clock = createVirtualClock()
  const client =
    (lie: Lie): Ask =>
    async (method, params) => {
      if (method === 'eth_getBlockByHash') await clock.sleep(BLOCK_MS)
      const got = await answer(
        utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })),
        new AbortController(),
      )
      const [item] = 'items' in got ? got.items : []
      const json =
        item?.kind === 'encoded'
          ? fromUtf8(joinParts(item.parts))
          : item?.kind === 'answered'
            ? item.json
            : assert.fail()
      return JSON.parse(lie(json, method)).result
    }
  return {
    ...{ kv, store, board, clock, start, whole: chain.kv },
    /** Runs the replica from start to stop, and returns the last values of its gauges. */
    async live(
      ms: number,
      {
        blocks = Number.POSITIVE_INFINITY,
        lies = [truth],
        hasRoom = true,
        members = undefined as OlderParts['members'],
      } = {},
    ) {
      const [meter, abort] = [createMeterRegistry(), new AbortController()]
      const parts = {
        store,
        config: parseGenesis(readFileSync(join(SUITE, 'genesis.json'), 'utf8')).config,
        clock,
        meter,
        log: silent,
        clients: lies.map(client),
        members,
        board,
        hasRoom: () => hasRoom,
      }
      const running = copyOlder(
        { blocks, loadPercent: 10 },
        { ...parts, commit: (change) => store.commit(change) > 0 },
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
    const { kv, whole, live } = attached()
    const lies = [(json: string) => json.replaceAll(/"from":"0x../g, '"from":"0x00')]
    for (let life = 0; life < 20; life++) await live(305, { lies })
    assert.deepEqual(chainOf(kv), chainOf(whole))
  },
)

test(
  'backfill respects its duty cycle, block limit and free disk space, and starts over with its store',
  skip,
  async () => {
    const { store, board, clock, start, live } = attached()
    assert.equal((await live(3_000, { hasRoom: false })).oldest, BASE + 1)
    assert.deepEqual(await live(1_505), { oldest: 40, seconds: 4 })
    const { chainFrom, olderFrom, fills } = linkStatus({
      store,
      board,
      clock,
      served: createServedHeads('eager'),
      decided: [],
    })
    assert.deepEqual(
      [chainFrom, olderFrom, fills],
      [55, 40, [{ what: 'history', permille: 272, secondsLeft: 4 }]],
    )
    assert.deepEqual(await live(3_000, { blocks: 20 }), { oldest: 35, seconds: 0 })
    store.commit((writer) => writer.restartAt(start))
    store.finishRestart()
    assert.equal((await live(3_000, { blocks: 2 })).oldest, BASE - 1)
  },
)

const LIES: Readonly<Record<string, Lie>> = {
  header: (json) => json.replace('"extraData":"0x', '$&00'),
  transaction: (json) => json.replace('"input":"0x', '$&00'),
  withdrawal: (json) => json.replace('"amount":"0x', '$&1'),
  'list of ommers': (json) => json.replace(/"uncles":\[.*?\]/, '"uncles":[]'),
  log: (json) => json.replace('"data":"0x', '$&00'),
  'price of blob gas': (json) => json.replaceAll('"blobGasPrice":"0x', '$&1'),
  'list of receipts': (json, method) => (method === 'eth_getBlockReceipts' ? '{"result":[]}' : json),
}
for (const [what, lie] of Object.entries(LIES))
  test(
    `backfill stops at a tampered ${what} until another master returns the correct one`,
    skip,
    async () => {
      const { kv, whole, live } = attached()
      assert.ok((await live(7_000, { lies: [lie] })).oldest > 0)
      await live(8_000, { lies: [lie, truth] })
      assert.deepEqual(chainOf(kv), chainOf(whole))
    },
  )

/** Creates a replica that backfills from another replica. */
function taking(give: (hash: Uint8Array) => OlderBlock) {
  const taker = attached()
  const call = async () => askingState(answeringState({ older: ({ hash }) => give(hash) }))
  const members = olderTaker(() => ['r1'], { call, clock: taker.clock }, new AbortController().signal)
  return { ...taker, live: (ms: number, lie: Lie) => taker.live(ms, { members, lies: [lie] }) }
}

test(
  'a replica waits for a backfilling peer, and queries an execution client only for blocks that the peer will not have',
  skip,
  async () => {
    const giver = attached()
    let isCopying = true
    const { kv, whole, live } = taking((hash) => giveOlder(giver.store, hash, isCopying))
    await giver.live(1_505)
    assert.equal((await live(5_000, () => assert.fail('the client is asked'))).oldest, 40)
    isCopying = false
    await live(8_000, truth)
    assert.deepEqual(chainOf(kv), chainOf(whole))
  },
)

test('backfill also verifies blocks from another replica', skip, async () => {
  const giver = attached()
  await giver.live(8_000)
  let first: OlderBlock | undefined
  for (const alter of [
    (given: OlderBlock) => (first ??= given),
    (given: OlderBlock) => ({ ...given, receipts: given.receipts.toReversed() }),
  ]) {
    const { kv, whole, live } = taking((hash) => alter(giveOlder(giver.store, hash, false)))
    await live(70_000, truth)
    assert.deepEqual(chainOf(kv), chainOf(whole))
  }
})
