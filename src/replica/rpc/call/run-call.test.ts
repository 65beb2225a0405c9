import assert from 'node:assert/strict'
import test, { mock } from 'node:test'
import '#test/support/wasm.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { configAtFork } from '#ethereum/chain/fork/reported-rules.ts'
import { silent } from '#base/io/logger.ts'
import { toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { METHODS, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { runCall } from './run-call.ts'
import type { RepairMarker } from '#store/base-state/repair-marker.ts'

const SHANGHAI = configAtFork('shanghai', 31_337)

/** A replica with five blocks. It returns what happens to a call: `answered`, or the reason for forwarding it. */
function replica(
  withoutRules: readonly number[],
  json: object = SHANGHAI,
  marker: Partial<RepairMarker> = {},
) {
  const chain = createChainBuilder()
  const methods = createMethods('test')
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  store.commit((writer) => writer.repair(marker))
  const frames = [1, 2, 3, 4, 5].map(() => chain.next({ logs: [[]] }))
  for (const [i, frame] of frames.entries())
    store.commit((writer) =>
      writer.apply(withoutRules.includes(i + 1) ? { ...frame, withoutRules: true } : frame),
    )
  const last = frames.at(-1)?.block ?? assert.fail()
  const head = refOf(last.header)
  const stateReads = mock.fn()
  const attempt = (method: string, params: readonly unknown[]) =>
    withView(store, (storeView) => {
      const context: RpcContext = {
        storeView: {
          ...storeView,
          stateAt: (number) => (stateReads(), storeView.stateAt(number)),
          changedBy: (number) => (stateReads(), storeView.changedBy(number)),
          valueAt: (number, key) => (stateReads(), storeView.valueAt(number, key)),
        },
        head: { position: 5, head, safe: head, finalized: refOf(chain.genesis.header) },
        announcedNumber: head.number,
        config: parseChainConfig(json),
        cache: createResultCache(1e6, createMeterRegistry()),
        settings: DEFAULT_SETTINGS,
        gasMax: 1_000_000n,
        options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 1_000 },
        nowMs: () => 0,
        pace: unpaced,
      }
      const call = { idText: '1', method, params, requestText: '', notification: false }
      const attempted = runCall(call, context, methods, silent)
      return attempted instanceof Error ? assert.fail(attempted) : attempted
    })
  const outcome = (method: string, ...params: unknown[]): string => {
    const { item, errorCode } = attempt(method, params)
    return item.kind === 'forward' ? item.reason : `answered${errorCode ?? ''}`
  }
  return { attempt, outcome, last, stateReads }
}

const WHO = toHex(makeAddress(1))
const CALL = { to: WHO }
const AT = '0x5'
const HASH = 'hash'
const TRANSACTION = 'transaction'
const RLP = 'rlp'

type Served = {
  [M in keyof typeof METHODS]: (typeof METHODS)[M]['where'] extends 'master' | 'filter' ? never : M
}[keyof typeof METHODS]

/** Every method that a replica serves: its outcome at a block without rules, and then its parameters. */
const OUTCOMES = {
  eth_call: ['no_rules', CALL], eth_estimateGas: ['no_rules', CALL], eth_createAccessList: ['no_rules', CALL],
  eth_simulateV1: ['no_rules', { blockStateCalls: [{}] }], eth_fillTransaction: ['no_rules', { ...CALL, nonce: '0x0' }],
  eth_callMany: ['no_rules', [{ transactions: [CALL] }]],
  eth_config: ['client_only'], eth_baseFee: ['no_rules'], eth_blobBaseFee: ['no_rules'], eth_gasPrice: ['no_rules'],
  eth_maxPriorityFeePerGas: ['no_rules'], eth_feeHistory: ['no_rules', '0x1', AT, []],
  debug_traceCall: ['no_rules', CALL, AT], debug_traceTransaction: ['no_rules', TRANSACTION], debug_traceBlock: ['no_rules', RLP],
  debug_traceBlockByNumber: ['no_rules', AT], debug_traceBlockByHash: ['no_rules', HASH],
  trace_block: ['no_rules', AT], trace_transaction: ['no_rules', TRANSACTION], trace_get: ['no_rules', TRANSACTION, ['0x0']],
  trace_filter: ['no_rules', { fromBlock: AT }], trace_call: ['no_rules', CALL, ['trace']], trace_callMany: ['no_rules', [[CALL, ['trace']]]],
  trace_replayTransaction: ['no_rules', TRANSACTION, ['trace']], trace_replayBlockTransactions: ['no_rules', AT, ['trace']],

  eth_getBalance: ['answered', WHO], eth_getTransactionCount: ['answered', WHO], eth_getCode: ['answered', WHO],
  eth_getAccountInfo: ['answered', WHO], eth_getStorageAt: ['answered', WHO, '0x0'], eth_getStorageValues: ['answered', { [WHO]: [`0x${'00'.repeat(32)}`] }],
  eth_getBlockByNumber: ['answered', AT, true], eth_getBlockByHash: ['answered', HASH, true],
  eth_getHeaderByNumber: ['answered', AT], eth_getHeaderByHash: ['answered', HASH],
  eth_getBlockTransactionCountByNumber: ['answered', AT], eth_getBlockTransactionCountByHash: ['answered', HASH],
  eth_getUncleCountByBlockNumber: ['answered', AT], eth_getUncleCountByBlockHash: ['answered', HASH],
  eth_getUncleByBlockNumberAndIndex: ['answered', AT, '0x0'], eth_getUncleByBlockHashAndIndex: ['answered', HASH, '0x0'],
  eth_getTransactionByHash: ['answered', TRANSACTION], eth_getRawTransactionByHash: ['answered', TRANSACTION],
  eth_getTransactionByBlockHashAndIndex: ['answered', HASH, '0x0'], eth_getTransactionByBlockNumberAndIndex: ['answered', AT, '0x0'],
  eth_getRawTransactionByBlockHashAndIndex: ['answered', HASH, '0x0'], eth_getRawTransactionByBlockNumberAndIndex: ['answered', AT, '0x0'],
  eth_getTransactionReceipt: ['answered', TRANSACTION], eth_getBlockReceipts: ['answered', AT], eth_getLogs: ['answered', {}],
  debug_getRawBlock: ['answered', AT], debug_getRawHeader: ['answered', AT], debug_getRawReceipts: ['answered', AT],
  debug_getRawTransaction: ['answered', TRANSACTION],
  drover_status: ['client_only'], drover_getBlockDelta: ['answered', AT], drover_getStorageRange: ['answered', WHO],
  drover_getLogs: ['answered', {}], drover_transactionStatus: ['answered', TRANSACTION],
  drover_getStateChanges: ['answered', {}], drover_callWithNearestRules: ['answered', 'eth_call', [CALL]],
  drover_portableCall: ['answered-32000', 'eth_call', [CALL]],
  web3_clientVersion: ['answered'], web3_sha3: ['answered', '0x'], net_listening: ['answered'], net_version: ['answered'],
  eth_chainId: ['answered'], eth_blockNumber: ['answered'], eth_syncing: ['answered'], eth_accounts: ['answered'], 'rpc.discover': ['answered'],

  // These have the same outcome with rules.
  eth_getProof: ['no_trie', WHO, []], net_peerCount: ['client_only'], eth_pendingTransactions: ['client_only'],
  eth_capabilities: ['client_only'], rpc_modules: ['client_only'],
  debug_traceBadBlock: ['client_only', HASH], debug_intermediateRoots: ['client_only', HASH],
  eth_sign: ['answered-32000', WHO, '0x'], eth_signTransaction: ['answered-32000', CALL],
  eth_sendTransaction: ['answered-32000', CALL], eth_resend: ['answered-32000', CALL],
} satisfies Record<Served, readonly [string, ...unknown[]]> // biome-ignore format: one table

test('at a block without rules, exactly the methods that run code or apply a fee rule are forwarded', () => {
  const without = replica([4, 5])
  const withRules = replica([])
  const { header, transactions } = without.last
  const named = new Map<unknown, unknown>([
    [HASH, header.hash],
    [TRANSACTION, toHex(transactions[0]?.hash ?? assert.fail())],
    [RLP, '0xc0'], // its layout may be unknown too
  ])
  for (const [method, [expected, ...given]] of Object.entries(OUTCOMES)) {
    const params = given.map((value) => named.get(value) ?? value)
    assert.equal(without.outcome(method, ...params), expected, method)
    assert.notEqual(withRules.outcome(method, ...params), 'no_rules', method)
  }
})

test('no method reads state from a mismatch until the root matches, and the others are still served', () => {
  for (const marker of [{ verdict: 'wrongBase' }, { verdict: 'wrongRows' }, { attempts: 2 }] as const) {
    const wrong = replica([], SHANGHAI, marker)
    const right = replica([])
    const named = new Map<unknown, unknown>([
      [HASH, right.last.header.hash],
      [TRANSACTION, toHex(right.last.transactions[0]?.hash ?? assert.fail())],
    ])
    for (const [method, [, ...given]] of Object.entries(OUTCOMES)) {
      const params = given.map((value) => named.get(value) ?? value)
      right.stateReads.mock.resetCalls()
      const [actual, usual] = [wrong, right].map(({ outcome }) => outcome(method, ...params))
      assert.equal(wrong.stateReads.mock.callCount(), 0, method)
      if (usual !== 'answered') continue
      assert.equal(actual === 'answered', right.stateReads.mock.callCount() === 0, method)
    }
  }
})

test('a call at a tag that no block has yet is not forwarded as a call at block 0', () => {
  const { outcome } = replica([4, 5])
  for (const [method, [expected, ...given]] of Object.entries(OUTCOMES)) {
    const [block] = methodOf(method)?.blocks ?? []
    if (expected !== 'no_rules' || block === undefined || block.field || block.isHashOnly) continue
    const params = Object.assign([...given], { [block.index]: 'finalized' })
    assert.equal(outcome(method, ...params), 'answered-32000', method)
  }
})

test('a call needs the rules of every block that it touches, and of no other', () => {
  const past = replica([4, 5])
  const over = replica([2, 3])
  const later = { time: quantityText(past.last.header.timestamp) }
  const cases = [
    [past, 'answered', 'eth_call', CALL, '0x3'],
    [past, 'no_rules', 'eth_call', CALL, '0x3', {}, later],
    [past, 'no_rules', 'eth_call', CALL, '0x3', {}, { number: '0x9' }],
    [past, 'no_rules', 'eth_call', CALL, '0x4', {}, { number: '0x1' }],
    [past, 'pending', 'eth_call', CALL, 'pending'],
    [past, 'answered', 'eth_feeHistory', '0x2', '0x2', [50]],
    [past, 'no_rules', 'eth_feeHistory', '0x1', '0x3', []], // it includes the fees of the next block
    [over, 'no_rules', 'eth_feeHistory', '0x5', 'latest', []],
    [over, 'answered', 'eth_feeHistory', '0x2', 'latest', [50]],
    [over, 'no_rules', 'eth_maxPriorityFeePerGas'],
    [over, 'no_rules', 'trace_filter', { fromBlock: '0x3', toBlock: '0x5' }],
    [over, 'no_rules', 'eth_call', CALL, '0x2'],
    [over, 'answered', 'eth_call', CALL, 'latest', {}, later],
  ] as const
  for (const [one, expected, method, ...params] of cases)
    assert.equal(one.outcome(method, ...params), expected, `${method} ${JSON.stringify(params)}`)
  assert.notEqual(over.outcome('debug_traceBlockByNumber', '0x4'), 'no_rules')
})

test('a forwarded call names the served block, and a replica by itself says what it lacks', () => {
  const { attempt, last } = replica([5])
  const { item } = attempt('eth_call', [CALL])
  assert(item.kind === 'forward')
  assert.deepEqual(item.blocks, [refOf(last.header)])
  assert.match(item.otherwise, /no trusted rules for block 5/)
})

test('only drover_callWithNearestRules runs a call after an unknown fork, and not without a rule set', () => {
  const unknown = replica([], { ...SHANGHAI, moonBlock: 2 })
  assert.equal(unknown.outcome('drover_callWithNearestRules', 'eth_estimateGas', [CALL]), 'answered')
  assert.equal(unknown.outcome('eth_estimateGas', CALL), 'no_rules')
  assert.equal(unknown.outcome('drover_callWithNearestRules', 'debug_traceCall', [CALL]), 'answered-32602')
  const other = replica([], { ...SHANGHAI, parlia: {} })
  assert.equal(other.outcome('drover_callWithNearestRules', 'eth_call', [CALL]), 'answered-32000')
  assert.equal(other.outcome('eth_getBalance', WHO), 'answered')
})

test('a nonce key is left to the node, and any other third parameter is rejected', () => {
  const { outcome } = replica([])
  assert.deepEqual(
    ['0x5', '0x0', 'key', 5].map((third) => outcome('eth_getTransactionCount', WHO, 'latest', third)),
    ['client_only', 'client_only', 'answered-32602', 'answered-32602'],
  )
})

test('trace_get is left to the node without rules, whatever its path', () => {
  const { outcome, last } = replica([5])
  const hash = toHex(last.transactions[0]?.hash ?? assert.fail())
  for (const path of [[], ['0x0'], ['0x0', '0x1']]) assert.equal(outcome('trace_get', hash, path), 'no_rules')
})
