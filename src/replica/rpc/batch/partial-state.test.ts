import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bigintTo, fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import type { MissingKeys } from '#replica/rpc/state-fetch/missing-keys.ts'
import { withView } from '#store/store.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { pin } from '#gateway/forward/pin.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'

const FIRST = 100
const PAID = makeAddress(1)
const MISSING = toHex(makeAddress(2))

/**
 * A partial-state store that starts at block 100. Block 101 pays one account, and an empty block may follow.
 */
function replica({
  isFurther = false,
  hasMasters = true,
  first = FIRST,
  clears = false,
  isRebased = false,
} = {}) {
  const chain = createChainBuilder({ number: first })
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, { header: chain.genesis.header, hashesBelow: new Uint8Array(0) })
  const frame = chain.next({
    accounts: [{ address: PAID, after: { nonce: 0n, balance: 5n, codeHash: fromHex(EMPTY_CODE_HASH) } }],
  })
  const before = {
    exists: new Uint8Array(1),
    nonces: new Uint8Array(8),
    balances: bigintTo(0n, 32),
    codeHashes: new Uint8Array(32),
    slotValues: new Uint8Array(0),
  }
  store.commit((writer) => writer.apply({ ...frame, before }))
  const deleted = clears ? [fromHex(MISSING)] : []
  const further = chain.next({
    parent: frame,
    accounts: deleted.map((address) => ({ address, after: undefined })),
    cleared: deleted,
  })
  const existed = { account: () => Lookup.found, slot: () => Lookup.absent }
  if (isFurther)
    store.commit((writer) => {
      writer.apply({ ...further, before: valuesBefore(further.delta, existed) })
      if (isRebased) writer.setBaseSnapshot({ id: '00'.repeat(32), block: writer.head() })
    })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  sharedStatus.setSequence(isFurther ? 3 : 2)
  const missed: MissingKeys[] = []
  const handler = createTestHandler(
    {
      ...REPLICA_DEFAULTS,
      clientVersion: 'drover/test',
      callGasMax: 50_000_000,
      callTimeMaxMs: 5_000,
      filterBlocksMax: 10_000,
      cacheBytes: 0,
    },
    {
      store,
      sharedStatus,
      config: chain.genesis.config,
      clock: createVirtualClock(),
      log: silent,
      meter: createMeterRegistry(),
      missed: hasMasters ? (cold) => missed.push(cold) : undefined,
    },
  )
  const request = async (method: string, ...params: unknown[]) => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const { items } = (await handler.handle(body, {
      signal: new AbortController().signal,
    })) as RpcResponse
    const [item] = items
    if (item?.kind === 'responded') return JSON.parse(item.json)
    assert.equal(item?.kind, 'forward', JSON.stringify(item))
    assert.equal(
      item.usedClient === true,
      hasMasters && item.reason === 'missing_state',
      'only a fetch counts',
    )
    const searched = { head: withView(store, handler.served), chainFrom: 0 }
    return {
      requested: pin(ownCall(method, params), searched, item.blocks).params,
      otherwise: JSON.parse(item.otherwise),
    }
  }
  return {
    request,
    missed,
    paidAt: frame.block.header.hash,
    head: (isFurther ? further : frame).block.header.hash,
  }
}

test('state written since the start block is served locally, and other state is forwarded at the same block', async () => {
  const { request, head } = replica()
  assert.equal((await request('eth_getBalance', toHex(PAID), 'latest')).result, '0x5')
  const { requested, otherwise } = await request('eth_getBalance', MISSING, 'latest')
  assert.deepEqual(requested, [MISSING, { blockHash: head }])
  assert.equal(otherwise.error.code, -32005)
  const questions: [string, ...unknown[]][] = [
    ['eth_getTransactionCount', MISSING],
    ['eth_getCode', MISSING],
    ['eth_getStorageAt', toHex(PAID), '0x0'],
    ['eth_getStorageValues', { [MISSING]: [`0x${'00'.repeat(32)}`] }],
    ['eth_call', { to: MISSING }],
    ['eth_estimateGas', { from: MISSING, to: toHex(PAID) }],
    ['eth_createAccessList', { to: MISSING }],
    ['eth_simulateV1', { blockStateCalls: [{}] }],
  ]
  for (const question of questions) {
    const { requested: params } = await request(...question)
    assert.deepEqual(params?.at(-1), { blockHash: head }, question[0])
  }
})

test('a tracer that replicas lack is forwarded with its block', async () => {
  const { request, head } = replica()
  const known = await request('debug_traceCall', { to: MISSING }, 'latest', { tracer: 'callTracer' })
  assert.equal(known.otherwise.error.code, -32005, 'a node has the state')
  for (const config of [{ tracer: '{}' }, { tracer: 'muxTracer', tracerConfig: { '{}': {} } }]) {
    const questions: [string, ...unknown[]][] = [
      ['debug_traceBlockByNumber', '0x65', config],
      ['debug_traceCall', { to: MISSING }, 'latest', config],
    ]
    for (const question of questions) {
      const { requested, otherwise } = await request(...question)
      assert.deepEqual(requested.slice(-2), [question.length > 3 ? { blockHash: head } : '0x65', config])
      assert.match(otherwise.error.message, /^a JavaScript tracer needs a node/)
    }
  }
})

test('state missing at an old block is fetched at the head, which nodes have not pruned', async () => {
  const { request, missed, head } = replica({ isFurther: true })
  await request('eth_getBalance', MISSING, '0x65')
  assert.deepEqual(
    missed.map(({ block, keys }) => ({ block, keys })),
    [{ block: head, keys: [{ kind: 'account', address: MISSING }] }],
  )
})

test('data older than the store falls back to a final error that names --masters, not to pruned or unknown', async () => {
  const { request } = replica()
  assert.deepEqual((await request('eth_getBlockByNumber', 'finalized', false)).requested, ['0x64', false])
  const unknown = `0x${'55'.repeat(32)}`
  const questions: [string, ...unknown[]][] = [
    ...['finalized', '0x64', '0x1'].map((block): [string, ...unknown[]] => [
      'eth_getBlockByNumber',
      block,
      false,
    ]),
    ['eth_getBlockByHash', unknown, false],
    ['eth_getTransactionReceipt', unknown],
    ['eth_getProof', MISSING, []],
  ]
  for (const question of questions) {
    const { error } = (await request(...question)).otherwise
    assert.equal(error.code, -32000, question[0])
    assert.match(error.message, /a gateway that has --masters/)
  }
})

test('a replica without --masters names that option when it lacks state, instead of asking for a retry', async () => {
  const { request } = replica({ hasMasters: false })
  const questions: [string, ...unknown[]][] = [
    ['eth_getBalance', MISSING],
    ['eth_call', { to: MISSING }],
    ['debug_traceCall', { to: MISSING }, 'latest'],
  ]
  for (const question of questions) {
    const { error } = (await request(...question)).otherwise
    assert.equal(error.code, -32000, question[0])
    assert.match(error.message, /start the replica with --masters$/)
  }
})

test('data older than the store is forwarded, including unknown hashes', async () => {
  const { request } = replica()
  const unknown = `0x${'55'.repeat(32)}`
  assert.deepEqual((await request('eth_getBlockByNumber', 'earliest', false)).requested, ['earliest', false])
  assert.deepEqual((await request('eth_getBlockByNumber', '0x64', false)).requested, ['0x64', false])
  const { requested } = await request('eth_getBalance', MISSING, { blockHash: unknown })
  assert.deepEqual(requested, [MISSING, { blockHash: unknown }])
  assert.deepEqual((await request('eth_getLogs', { fromBlock: '0x1' })).requested, [
    { fromBlock: '0x1', toBlock: '0x65' },
  ])
  assert.deepEqual((await request('eth_feeHistory', 5, 'latest', [])).requested, [5, '0x65', []])
})

test('eth_getLogs enforces its block range limit on forwarded queries too', async () => {
  const { request } = replica({ first: 20_000 })
  for (const fromBlock of ['earliest', '0x2711'])
    assert.match((await request('eth_getLogs', { fromBlock })).error.message, /max block range 10000/)
  for (const range of [{ fromBlock: '0x2712' }, { fromBlock: '0x1', toBlock: '0x2710' }])
    assert.equal((await request('eth_getLogs', range)).requested[0].fromBlock, range.fromBlock)
})

test('a cleared slot is zero from that block on, and is fetched at an earlier block for earlier reads', async () => {
  const { request, missed, paidAt } = replica({ isFurther: true, clears: true })
  assert.equal(
    (await request('eth_getStorageAt', MISSING, '0x0', 'latest')).result,
    toHex(new Uint8Array(32)),
  )
  const { requested, otherwise } = await request('eth_getStorageAt', MISSING, '0x0', '0x65')
  assert.deepEqual(requested.at(-1), { blockHash: paidAt })
  assert.equal(otherwise.error.code, -32000, 'no retry helps once the node has pruned that block')
  assert.deepEqual(
    missed.map(({ block }) => block),
    [paidAt],
  )
  assert.deepEqual((await request('drover_getBlockDelta', 'latest')).result.clearedStorage, [MISSING])
})

test('a cleared slot is not fetched for a base snapshot in which it is already cleared', async () => {
  const { request, missed, paidAt } = replica({ isFurther: true, clears: true, isRebased: true })
  const { requested } = await request('eth_getStorageAt', MISSING, '0x0', '0x65')
  assert.deepEqual([requested.at(-1), missed], [{ blockHash: paidAt }, []])
})

test('the slots of other accounts are still fetched at the head after a block has cleared one', async () => {
  for (const isRebased of [false, true]) {
    const { request, missed, head } = replica({ isFurther: true, clears: true, isRebased })
    const { otherwise } = await request('eth_getStorageAt', toHex(PAID), '0x0', '0x65')
    assert.deepEqual([otherwise.error.code, missed.map(({ block }) => block)], [-32005, [head]])
  }
})

test('the state of the start block is served, although its body is not stored', async () => {
  const { request, missed, head } = replica()
  assert.equal((await request('eth_getBalance', toHex(PAID), '0x64')).result, '0x0')
  await request('eth_getBalance', MISSING, '0x64')
  assert.deepEqual(
    missed.map(({ block }) => block),
    [head],
  )
})
