import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8, joinParts, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { callKey, type ClientCall } from '#replica/rpc/state-fetch/state-need.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { ForwardRequired, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { logMethods } from './logs.ts'
import { pagedLogs } from './paged-logs.ts'

const SPRINT_BLOCKS = 16
/** The first block whose transactions are all committed. */
const FORK = 200
const HEAD = 400

const hasStateSync = (number: number): boolean => number < FORK && number % SPRINT_BLOCKS === 0
const range = (from: number, to: number) => ({
  fromBlock: `0x${from.toString(16)}`,
  toBlock: `0x${to.toString(16)}`,
})

// Each block has one log, and the node has a second one for each state sync.
const builder = createChainBuilder()
const store = openStore(memoryKeyValue(), { compress: stored })
store.initialise(builder.identity, builder.genesis)
const hashes = [builder.genesis.header.hash]
for (let number = 1; number <= HEAD; number++) {
  const frame = builder.next({ logs: [[{ address: makeAddress(7), topics: [], data: new Uint8Array(0) }]] })
  const uncommitted = [toHex(new Uint8Array(32).fill(number))]
  const clientJson = { block: {}, header: {}, logs: {}, transactions: [{}], receipts: [{}], uncommitted }
  const opaque: Frame = { ...frame, withoutRules: true, clientJson }
  store.commit((writer) => writer.apply(hasStateSync(number) ? opaque : frame))
  hashes.push(frame.block.header.hash)
}

const config: ChainConfig = {
  ...builder.genesis.config,
  rulesAt(number, timestamp) {
    const rules = builder.genesis.config.rulesAt(number, timestamp)
    return { ...rules, set: { ...rules.set, hasUnprovenTransactions: number < FORK } }
  },
}

function within<T>(read: (context: RpcContext) => T, supplied?: RpcContext['supplied']): T {
  return withView(store, (storeView) =>
    read({
      storeView,
      head: { ...storeView.heads, position: HEAD },
      announcedNumber: 0,
      cache: createResultCache(0, createMeterRegistry()),
      config,
      gasMax: 0n,
      options: REPLICA_DEFAULTS,
      settings: DEFAULT_SETTINGS,
      nowMs: () => 0,
      pace: unpaced,
      supplied,
    }),
  )
}

function nodeLogs([, [filter]]: ClientCall): unknown {
  const { blockHash } = filter as { readonly blockHash: (typeof hashes)[number] }
  const blockNumber = `0x${hashes.indexOf(blockHash).toString(16)}`
  return ['0x0', '0x1'].map((logIndex) => ({ blockHash, blockNumber, logIndex }))
}

/** Reads a page as a compute thread does, which runs the call again with the node's responses. */
function page(params: readonly unknown[], node = nodeLogs) {
  const responses = new Map<string, unknown>()
  for (;;) {
    try {
      const supplied = { kind: 'responses', of: 'branch', responses } as const
      return JSON.parse(fromUtf8(within((context) => pagedLogs(params, context), supplied).bytes))
    } catch (error) {
      if (!(error instanceof ForwardRequired) || error.need?.kind !== 'responses') throw error
      for (const call of error.need.calls) responses.set(callKey(call), node(call))
    }
  }
}

function needsNode(error: unknown): boolean {
  assert.ok(error instanceof ForwardRequired && 'error' in error.fallback)
  assert.match(error.fallback.error.message, /^on this chain only a node has the logs/)
  return error.fallback.reason === 'client_only'
}

test('eth_getLogs is forwarded if it covers a block with uncommitted transactions', () => {
  for (const filter of [
    range(16, 16),
    range(1, 16),
    range(16, 31),
    range(1, HEAD),
    { blockHash: hashes[32] },
  ])
    assert.throws(() => within((context) => logMethods.eth_getLogs([filter], context)), needsNode)
})

test('eth_getLogs is served between such blocks, and after the fork', () => {
  for (const [from, to] of [
    [17, 31],
    [33, 33],
    [193, 210],
    [FORK, HEAD],
  ] as const) {
    const result = within((context) => logMethods.eth_getLogs([range(from, to)], context))
    assert.ok('parts' in result)
    assert.equal(JSON.parse(fromUtf8(joinParts(result.parts))).length, to - from + 1)
  }
})

for (const limit of ['0x1', '0x11', '0x2710'])
  test(`pages of ${Number(limit)} logs have the node's logs of such blocks, once and in order`, () => {
    const found: string[] = []
    for (let last = { cursor: null, more: true, logs: [] as Record<string, string>[] }; last.more;) {
      last = page([range(1, HEAD), last.cursor, limit])
      found.push(...last.logs.map((log) => `${Number(log['blockNumber'])}.${Number(log['logIndex'])}`))
    }

    const numbers = Array.from({ length: HEAD }, (_, i) => i + 1)
    assert.deepEqual(
      found,
      numbers.flatMap((number) => (hasStateSync(number) ? [`${number}.0`, `${number}.1`] : `${number}.0`)),
    )
  })

test('a page fails if no node serves the logs of such a block', () => {
  assert.throws(() => within((context) => pagedLogs([range(1, 20)], context)), needsNode)
  assert.throws(() => page([range(1, 20)], () => undefined), needsNode)
})
