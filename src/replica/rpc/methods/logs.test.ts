import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { equalBytes, fromUtf8, joinParts, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openStore } from '#store/open-store.ts'
import type { Store } from '#store/store.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { type ChainBuilder, createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { logMethods } from './logs.ts'
import { PART_LOGS } from './recent-logs.ts'
import type { StoreView } from '#store/store-view.ts'
import { type RpcContext, ScanPaused } from '#replica/rpc/view/rpc-context.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

/** Used as topics and as addresses. There are few, so that queries match. */
const VALUES = [1, 2, 3, 4]
/** Close enough to the end of an index epoch that the test chains cross it. */
const FIRST_NUMBER = 124
/** More logs than one index row holds. */
const MANY = 1_000

const topicOf = (n: number): Uint8Array => new Uint8Array(32).fill(n)

interface LogPlan {
  readonly address: number
  readonly topics: readonly number[]
}
type Step =
  | { readonly kind: 'apply'; readonly logs: readonly (readonly LogPlan[])[]; readonly many: boolean }
  | { readonly kind: 'reorganise'; readonly depth: number }
  | { readonly kind: 'index'; readonly rowsMax: number }
  | { readonly kind: 'reopen' }
interface Query {
  readonly from: number
  readonly length: number
  readonly addresses: readonly number[]
  readonly topics: readonly (readonly number[])[]
}

const value = fc.constantFrom(...VALUES)
const plan = fc.record<LogPlan>({ address: value, topics: fc.array(value, { maxLength: 4 }) })
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('apply' as const),
      logs: fc.array(fc.array(plan, { maxLength: 4 }), { maxLength: 3 }),
      many: fc.integer({ min: 0, max: 30 }).map((n) => n === 0),
    }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('reorganise' as const), depth: fc.nat(3) }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('index' as const), rowsMax: fc.constantFrom(1, 5, 1_000) }),
  },
  { weight: 1, arbitrary: fc.constant({ kind: 'reopen' as const }) },
)
/** A short list of values, or one that is made long by values that no log has. */
const alternatives = fc
  .tuple(fc.array(value, { maxLength: 2 }), fc.constantFrom(0, 0, 0, 40))
  .map(([values, absent]) => [...values, ...Array.from({ length: absent }, (_, i) => 10 + i)])
const query = fc.record<Query>({
  from: fc.nat(12),
  length: fc.nat(12),
  addresses: alternatives,
  topics: fc.array(alternatives, { maxLength: 4 }),
})

test('eth_getLogs matches a full scan for any index progress and any reorgs', async () => {
  await fc.assert(
    fc.property(
      fc.array(step, { minLength: 4, maxLength: 24 }),
      fc.array(query, { minLength: 12, maxLength: 12 }),
      (steps, queries) => {
        const chain = createChainBuilder({ number: FIRST_NUMBER })
        const kv = memoryKeyValue()
        let store = openStore(kv, { compress: stored })
        store.initialise(chain.identity, chain.genesis)
        const frames: Frame[] = []
        for (const [i, each] of steps.entries()) {
          if (each.kind === 'reopen') store = openStore(kv, { compress: stored })
          else run(store, chain, frames, each, String(i))
        }
        const cache = createResultCache(10_000_000, createMeterRegistry())
        for (const each of queries) compare(store, frames, each, { cache })
        store.commit((writer) => assert.ok(writer.index(1_000_000)))
        for (const each of queries) compare(store, frames, each)
        assert.deepEqual(dumpTables(kv).postings, dumpTables(reindexed(chain, frames)).postings)
      },
    ),
    { numRuns: 50 },
  )
})

/** Creates a store whose head has three parts of logs. The topics of a log are 1 and its index modulo 250. */
function storeWithLargeBlock() {
  const chain = createChainBuilder({ number: FIRST_NUMBER })
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  store.initialise(chain.identity, chain.genesis)

  const logs = Array.from({ length: 2 * PART_LOGS + 10 }, (_, i) =>
    makeLog({ address: 0, topics: [1, i % 250] }),
  )
  const frame = chain.next({ parent: chain.genesis, logs: [logs] })
  store.commit((writer) => writer.apply(frame))
  return { store, frames: [frame], logs, cache: createResultCache(10_000_000, createMeterRegistry()) }
}

const walletQuery = (wallet: number): Query => ({
  from: 1,
  length: 0,
  addresses: [0],
  topics: [[1], [wallet]],
})

for (const canSeek of [true, false])
  test(`eth_getLogs shares an index of a block that the store has not indexed, if its view ${canSeek ? 'can' : 'cannot'} seek`, () => {
    const { store, frames, logs, cache } = storeWithLargeBlock()
    const view = store.view()
    let read = 0
    const storeView: StoreView = {
      ...view,
      logs: (number, visit, from) => view.logs(number, (log) => (read++, visit(log)), canSeek ? from : 0),
    }

    // The first query scans the block, and the second indexes it.
    for (const wallet of [0, 1]) compare(store, frames, walletQuery(wallet), { storeView, cache })
    read = 0
    for (const wallet of [2, 95, 96, 249, 251])
      compare(store, frames, walletQuery(wallet), { storeView, cache })
    assert.ok(read <= (canSeek ? logs.length / 50 : 10 * logs.length), `${read} logs`)
    view.release()
  })

test('eth_getLogs can pause between the parts of a large block, whether or not they have an index', () => {
  const { store, frames, cache } = storeWithLargeBlock()
  for (const wallet of [0, 1, 2]) {
    let pauses = 0
    let checks = 0
    for (let resumed: unknown; ; pauses++) {
      const turn = { resumed, isOver: () => wallet > 0 || ++checks % 50 === 0 } as RpcContext['turn']
      try {
        compare(store, frames, walletQuery(wallet), { cache, turn })
        break
      } catch (error) {
        if (!(error instanceof ScanPaused)) throw error
        resumed = error.progress
      }
    }
    assert.ok(pauses >= 2)
  }
})

function run(
  store: Store,
  chain: ChainBuilder,
  frames: Frame[],
  each: Exclude<Step, { kind: 'reopen' }>,
  extra: string,
): void {
  if (each.kind === 'index') store.commit((writer) => void writer.index(each.rowsMax))
  else if (each.kind === 'apply') {
    const logs = each.logs.map((plans) => plans.map(makeLog))
    const many = Array.from({ length: MANY }, () => makeLog({ address: 1, topics: [1] }))
    const frame = chain.next({
      parent: frames.at(-1) ?? chain.genesis,
      logs: each.many ? [...logs, many] : logs,
      extra,
    })
    store.commit((writer) => writer.apply(frame))
    frames.push(frame)
  } else
    store.commit((writer) => {
      for (const _ of frames.splice(Math.max(0, frames.length - each.depth))) writer.undo()
    })
}

function makeLog({ address, topics }: LogPlan): Log {
  return { address: makeAddress(address), topics: topics.map(topicOf), data: new Uint8Array(address * 900) }
}

function reindexed(chain: ChainBuilder, frames: readonly Frame[]): KeyValue {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  for (const frame of frames) store.commit((writer) => writer.apply(frame))
  store.commit((writer) => void writer.index(1_000_000))
  return kv
}

function compare(
  store: Store,
  frames: readonly Frame[],
  { from, length, addresses, topics }: Query,
  context: Partial<RpcContext> = {},
): void {
  const head = FIRST_NUMBER + frames.length
  const first = Math.min(head, FIRST_NUMBER + from)
  const last = Math.min(head, first + length)
  const filter = {
    fromBlock: `0x${first.toString(16)}`,
    toBlock: `0x${last.toString(16)}`,
    address: addresses.map((n) => toHex(makeAddress(n))),
    topics: topics.map((alternatives) => alternatives.map((n) => toHex(topicOf(n)))),
  }
  const expected = frames
    .filter(({ block }) => block.header.number >= first && block.header.number <= last)
    .flatMap((frame) => allLogs(frame))
    .filter(({ log }) => matchesQuery(log, addresses, topics))
  const found = getLogs(store, filter, context)
  assert.deepEqual(
    found.map(({ blockHash, logIndex, transactionHash, data }) => [
      blockHash,
      logIndex,
      transactionHash,
      data,
    ]),
    expected.map(({ frame, index, transaction, log }) => [
      frame.block.header.hash,
      `0x${index.toString(16)}`,
      toHex(frame.block.transactions[transaction]?.hash ?? new Uint8Array()),
      toHex(log.data),
    ]),
  )
}

function allLogs(frame: Frame): { frame: Frame; log: Log; index: number; transaction: number }[] {
  return frame.receipts
    .flatMap(({ logs }, transaction) => logs.map((log) => ({ frame, log, transaction })))
    .map((each, index) => ({ ...each, index }))
}

function matchesQuery(
  log: Log,
  addresses: readonly number[],
  topics: readonly (readonly number[])[],
): boolean {
  const isOne = (found: Uint8Array, wanted: readonly Uint8Array[]): boolean =>
    wanted.length === 0 || wanted.some((each) => equalBytes(each, found))
  return (
    isOne(log.address, addresses.map(makeAddress)) &&
    topics.every((wanted, i) => {
      const topic = log.topics[i]
      return topic !== undefined && isOne(topic, wanted.map(topicOf))
    })
  )
}

type Found = Record<'blockHash' | 'logIndex' | 'transactionHash' | 'data', string>

function getLogs(store: Store, filter: object, context: Partial<RpcContext>): Found[] {
  const storeView = store.view()
  const { head, safe, finalized } = storeView.heads
  try {
    const result = logMethods.eth_getLogs([filter], {
      storeView,
      head: { position: 0, head, safe, finalized },
      announcedNumber: head.number,
      config: createChainBuilder().genesis.config,
      gasMax: 0n,
      options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
      settings: DEFAULT_SETTINGS,
      nowMs: () => 0,
      cache: createResultCache(0, createMeterRegistry()),
      pace: unpaced,
      ...context,
    })
    assert.ok('parts' in result)
    return JSON.parse(fromUtf8(joinParts(result.parts))) as Found[]
  } finally {
    storeView.release()
  }
}
