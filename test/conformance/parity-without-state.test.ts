/**
 * Traces the chain of the conformance suite, which covers all forks, on a replica that starts at its head and
 * has no state. A replica with the whole chain acts as the node, and gives the expected results.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromUtf8, joinParts } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { runCall } from '#replica/rpc/call/run-call.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import type { SuppliedState } from '#replica/rpc/state-fetch/state-need.ts'
import { createStateSupplierFactory } from '#replica/rpc/trace-state/state-supplier.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { ALL_TYPES, type Call, compareCalls, quantity, type Send } from '#test/differential/parity/compare.ts'
import { needs } from '#test/support/prerequisites.ts'
import { senderTo } from './executed-chain.ts'
import { SUITE, suiteRpcHandler } from './suite-handler.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const HEAD = 54
/** Stands for a call to which no master responds. */
const NO_RESPONSE = Symbol('no response')
type Client = (method: string, result: unknown) => unknown

/** Each turns the full replica's result into that of one kind of node. Undefined is an error. */
const CLIENTS = {
  'without trace_*': (method, result) => (method.startsWith('trace_') ? undefined : result),
  'whose trace_* is a stub': (method, result) => (method.startsWith('trace_') ? [] : result),
  'that omits zero slots from a prestate': (method, result) =>
    method.startsWith('trace_')
      ? undefined
      : JSON.parse(JSON.stringify(result), (key, value) =>
          key.length === 66 && Number(value) === 0 ? undefined : value,
        ),
} satisfies Record<string, Client>

test('a replica without state traces through its node', needs('execution-apis'), async (t) => {
  const full = senderTo(suiteRpcHandler())
  const numbers = Array.from({ length: HEAD }, (_, i) => quantity(i + 1))
  const callTraces = numbers.map((at): Call => ['trace_block', at])
  callTraces.push(['trace_filter', { fromBlock: '0x1', toBlock: '0xa', after: 2, count: 40 }])
  const replays = numbers.map((at): Call => ['trace_replayBlockTransactions', at, ALL_TYPES])
  const assertEqual = async (calls: readonly Call[], client: Client): Promise<void> => {
    const ours = await statelessReplica(full, client)
    assert.deepEqual((await compareCalls(calls, { theirs: full, ours })).differences, [])
  }
  for (const [name, client] of Object.entries(CLIENTS))
    await t.test(`a node ${name}`, () => assertEqual(name.includes('stub') ? callTraces : replays, client))
  await t.test('a node with trace_* but without debug_*', () =>
    assertEqual(callTraces, (method, result) => (method.startsWith('debug_') ? undefined : result)),
  )
  await t.test('a trace fails with a retryable error if any one of its calls gets no response', async () => {
    const at = quantity(HEAD - 1)
    const { transactions } = (await full('eth_getBlockByNumber', [at, false])).result as {
      transactions: string[]
    }
    for (const [method, ...params] of [
      ['trace_block', at],
      ['trace_filter', { fromBlock: at, toBlock: at }],
      ['trace_replayTransaction', transactions[0], ['trace']],
      ['trace_call', {}, ['trace'], at],
    ] as const) {
      let calls = 0
      let lost = 0
      const ours = await statelessReplica(full, (name, result) =>
        calls++ === lost ? NO_RESPONSE : CLIENTS['without trace_*'](name, result),
      )
      for (; ; lost++, calls = 0) {
        const { error } = await ours(method, params)
        assert.equal(
          error?.code,
          calls > lost ? -32005 : undefined,
          `${method}, call ${lost}: ${error?.message}`,
        )
        if (calls <= lost) break
      }
      assert.ok(lost > 1, method)
    }
  })
  await t.test('a replay that contradicts a receipt is rejected', async () => {
    const ours = await statelessReplica(full, (method, result) =>
      method === 'eth_getBlockReceipts'
        ? (result as object[]).map((one) => ({ ...one, gasUsed: '0x1' }))
        : result,
    )
    const { error } = await ours('trace_replayBlockTransactions', [quantity(HEAD), ['trace']])
    assert.match(error?.message ?? '', /^cannot trace: .*transaction 0 contradicts its receipt/)
  })
})

/** Runs calls as a compute queue does. A forwarded call gets its fallback response. */
async function statelessReplica(full: Send, client: Client): Promise<Send> {
  const { config } = parseGenesis(readFileSync(join(SUITE, 'genesis.json'), 'utf8'))
  const header = headerFromJson((await full('eth_getBlockByNumber', ['latest', false])).result)
  const store = openStore(memoryKeyValue(), { compress: stored, base: openBaseStore(memoryKeyValue()) })
  store.initialise(createChainBuilder().identity, { header, hashesBelow: new Uint8Array(0) })
  const storeView = store.view()
  const context = {
    ...{ storeView, config, head: { ...storeView.heads, position: 0 }, announcedNumber: HEAD, pace: unpaced },
    ...{
      cache: createResultCache(0, createMeterRegistry()),
      gasMax: 100_000n,
      options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
      settings: DEFAULT_SETTINGS,
      nowMs: () => 0,
    },
  }
  const methods = createMethods('test')
  const createSupplier = createStateSupplierFactory({
    async request(method, params, { onUnavailable } = {}) {
      const result = client(method, (await full(method, params)).result)
      return result === NO_RESPONSE ? onUnavailable?.() : result
    },
    clock: createVirtualClock(),
    fetcher: { store: () => assert.fail('nothing is stored'), fetch: () => assert.fail('nothing is proven') },
  })
  return async (method, params) => {
    const call = { idText: '1', method, params, requestText: '', notification: false }
    const supply = createSupplier({ callerKey: undefined, fetches: 0 })
    for (let supplied: SuppliedState | undefined = { kind: 'nothing' }; ;) {
      const attempt = runCall(call, { ...context, supplied }, methods, silent)
      assert.ok('item' in attempt)
      const { item, need } = attempt
      supplied = need && (await supply(need, new AbortController().signal))
      if (supplied !== undefined) continue
      if (item.kind === 'encoded') return JSON.parse(fromUtf8(joinParts(item.parts)))
      if (item.kind === 'forward') return JSON.parse(item.otherwise)
      return JSON.parse('json' in item ? item.json : assert.fail())
    }
  }
}
