/**
 * Checks which requests a replica serves after it has restored a view, but before it has reached the
 * feed's end.
 */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createTestPort } from '#service/replica/own-port/testing/test-port.ts'
import type { RpcHandlerDeps } from '#replica/rpc/batch/rpc-handler.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { initialiseOnSnapshot } from '#store/chunks/fill-store.ts'
import type { JoinPoint } from '#store/base-state/join-point.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import { withView, type StoreWriter } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import '#test/support/wasm.ts'
import { memoryRepository } from './memory-objects.ts'

const ALICE = makeAddress(0xa11ce)
const alice = toHex(ALICE)
const codeHash = fromHex(EMPTY_CODE_HASH)
const REJECTED = 'rejected'

type Call = readonly [method: string, ...params: unknown[]]

/** Restores a view of block 16, whose finalized head is older. Alice's balance at block n is n. */
async function restored(t: TestContext, more: Pick<RpcHandlerDeps, 'offload' | 'methods'> = {}) {
  const chain = createChainBuilder({ number: 16 })
  const kv = memoryKeyValue()
  const { repository, chunks } = memoryRepository()
  const { header, config } = chain.genesis
  const row = { key: keccak256(ALICE), value: encodeAccount(new Uint8Array(8), bigintTo(16n, 32), codeHash) }
  const layers = [await repository.writeRun([[row]], 'none')]
  const { id } = await repository.publish({
    layers,
    block: refOf(header),
  } as unknown as Manifest)
  const older = { number: 15, hash: header.parentHash }
  initialiseOnSnapshot(kv, { id, compress: stored }, {
    identity: chain.identity,
    header,
    hashesBelow: new Uint8Array(0),
  } as JoinPoint)
  const store = openStore(kv, { compress: stored, chunks: chunks() })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const write = (change: (writer: StoreWriter) => void): void =>
    sharedStatus.setSequence(store.commit(change))
  write((writer) => writer.setFinality({ safe: older, finalized: older, verified: refOf(header) }))
  const rpcHandler = createTestHandler(
    { ...REPLICA_DEFAULTS, clientVersion: '', callGasMax: 100_000, callTimeMaxMs: 1_000, cacheBytes: 0 },
    {
      store,
      sharedStatus,
      config,
      clock: createVirtualClock(),
      log: silent,
      meter: createMeterRegistry(),
      ...more,
    },
  )
  const grow = (): Frame => {
    const number = withView(store, ({ heads }) => heads.head.number)
    const after = { nonce: 0n, balance: BigInt(number + 1), codeHash }
    const logs = [[{ address: ALICE, topics: [], data: new Uint8Array(0) }]]
    const frame = chain.next({ accounts: [{ address: ALICE, after }], logs })
    const before = withView(store, (view) => valuesBefore(frame.delta, view.stateAt(number)))
    write((writer) => writer.apply({ ...frame, before }))
    return frame
  }
  const mark = (final: Frame, verified: Frame): void => {
    const finalized = refOf(final.block.header)
    write((writer) =>
      writer.setFinality({ safe: finalized, finalized, verified: refOf(verified.block.header) }),
    )
  }
  const port = createTestPort(t, rpcHandler)

  /** Sends a batch, or a call alone, and lets the time pass for which the port may wait. */
  const request = async (calls: readonly Call[], headers = {}): Promise<unknown[]> => {
    const batch = calls.map(([method, ...params], id) => ({ jsonrpc: '2.0', id, method, params }))
    const { json, headers: shown } = await port.postInTime(batch.length === 1 ? batch[0] : batch, headers)
    assert.equal(shown['x-block-number'], undefined, 'no head is shown')
    return [json].flat().map(resultOf)
  }
  return { first: refOf(header), grow, mark, request, rpcHandler }
}

function resultOf({ id, result, error }: JsonRpcResponse & { id: number }, index: number): unknown {
  assert.equal(id, index)
  if (error === undefined) return result

  assert.match(`${error.code} ${error.message}`, /^-32005 not ready: catching up \(at feed position/)
  return REJECTED
}

test("the state of the view's block is served before any block is applied", async (t) => {
  const { first, request } = await restored(t)
  const calls: Call[] = [
    ['eth_getBalance', alice, '0x10'],
    ['eth_getBalance', alice, first.hash],
    ['eth_call', { to: alice }, { blockHash: first.hash }],
  ]
  assert.deepEqual(await request(calls), ['0x10', '0x10', '0x'])
})

test('a finalized block is served with its own state and logs', async (t) => {
  const { grow, mark, request } = await restored(t)
  const final = grow()
  const head = grow()
  mark(final, head)
  const [balance, block, logs] = await request([
    ['eth_getBalance', alice, '0x11'],
    ['eth_getBlockByHash', final.block.header.hash, false],
    ['eth_getLogs', { fromBlock: '0x11', toBlock: '0x11' }],
  ])
  assert.deepEqual([balance, (block as { number: string }).number, (logs as []).length], ['0x11', '0x11', 1])
})

test('a call whose result the rest of the feed could change is rejected, unlike the rest of its batch', async (t) => {
  const { grow, mark, request } = await restored(t)
  const final = grow()
  const head = grow()
  mark(final, head)
  const unknown = `0x${'55'.repeat(32)}`
  const calls: Call[] = [
    ...[
      'latest',
      'safe',
      'finalized',
      'pending',
      'earliest',
      null,
      '0x12',
      '0x99',
      head.block.header.hash,
      unknown,
      'x',
    ].map((selector): Call => ['eth_getBalance', alice, selector]),
    ['eth_getBalance', alice],
    ['eth_blockNumber'],
    ['eth_syncing'],
    ['eth_chainId'],
    ['net_version'],
    ['eth_getBlockByNumber', '0x99', false],
    ['eth_getBlockByHash', unknown, false],
    ['eth_getTransactionReceipt', unknown],
    ['eth_getTransactionByHash', final.block.header.hash],
    ['eth_getLogs', { fromBlock: '0x11' }],
    ['eth_getLogs', { fromBlock: '0x11', toBlock: '0x12' }],
    ['eth_getLogs', { blockHash: unknown }],
    ['debug_traceBlockByNumber', '0x11'],
  ]
  for (const call of calls)
    assert.deepEqual(
      await request([['eth_getBalance', alice, '0x11'], call]),
      ['0x11', REJECTED],
      JSON.stringify(call),
    )
})

test('an older block that is not stored yet is rejected, never reported as missing', async (t) => {
  const { request } = await restored(t)
  const calls: Call[] = [
    ['eth_getBlockByNumber', '0x5', false],
    ['eth_getLogs', { fromBlock: '0x5', toBlock: '0x10' }],
    ['eth_getBalance', alice, '0xf'],
  ]
  assert.deepEqual(await request(calls), [REJECTED, REJECTED, REJECTED])
})

test("a request for an unverified block is rejected, and so is one from a cluster's gateway", async (t) => {
  const { first, grow, mark, request, rpcHandler } = await restored(t)
  const verified = grow()
  const final = grow()
  mark(final, verified)
  assert.deepEqual(await request([['eth_getBalance', alice, '0x12']]), [REJECTED])
  assert.deepEqual(await request([['eth_getBalance', alice, '0x11']]), ['0x11'])

  // A result at a finalized block holds at every later head, but one at the head would be too old.
  const later = { 'x-min-block': '99' }
  assert.deepEqual(await request([['eth_getBalance', alice, '0x11']], later), ['0x11'])
  assert.deepEqual(await request([['eth_getBalance', alice, 'latest']], later), [REJECTED])

  const head = { position: 0, head: first, safe: first, finalized: first }
  const body = utf8(
    JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getBalance', params: [alice, '0x10'] }),
  )
  const response = await rpcHandler.handle(body, { head, signal: new AbortController().signal })
  assert.deepEqual('items' in response && response.items.map(({ kind }) => kind), ['retry'])
})

test('a paged result is rejected, because the next catch-up batch would interrupt it', async (t) => {
  const item: ResponseItem = { kind: 'encoded', parts: ['{"jsonrpc":"2.0","id":1,"result":['] }
  const methods = new Map(createMethods(''))
  const getLogs = methods.get('eth_getLogs')
  assert.ok(getLogs !== undefined)
  const { request } = await restored(t, {
    methods: methods.set('eth_getLogs', { ...getLogs, costClass: 'compute' }),
    offload: async () => ({ kind: 'responded', item, next: { number: 16 } }),
  })
  assert.deepEqual(await request([['eth_getLogs', { fromBlock: '0x10', toBlock: '0x10' }]]), [REJECTED])
})
