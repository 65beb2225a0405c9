/** Compares the results that a replica encodes from its rows, or takes from its cache, with those of the decoded block. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { fromUtf8, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { bodyToBytes } from '#base/io/net/http.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { blockJson } from '#ethereum/rpc/encode/block-bytes.ts'
import { type Json } from '#ethereum/rpc/encode/encode.ts'
import { logJson, createLogContext, receiptJson } from '#ethereum/rpc/encode/receipt-bytes.ts'
import { transactionJson } from '#ethereum/rpc/encode/transaction-bytes.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { createChainBuilder, makeAddress, type NextBlock } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createTestPort } from '#service/replica/own-port/testing/test-port.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const CONTRACT = makeAddress(0xc0)
/** 70 transactions, whose hashes span several rows. Transaction i has i % 4 logs. */
const BUSY: NextBlock = {
  logs: Array.from({ length: 70 }, (_, i) =>
    Array.from({ length: i % 4 }, (_, j) => ({
      address: CONTRACT,
      topics: [new Uint8Array(32).fill(i), new Uint8Array(32).fill(j)],
      data: new Uint8Array(40 * j).fill(7),
    })),
  ),
  withdrawals: [{ index: 1n, validatorIndex: 2n, address: CONTRACT, amount: 3n }],
}

function replica(cacheBytes: number) {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const meter = createMeterRegistry()
  const handler = createTestHandler(
    { ...REPLICA_DEFAULTS, clientVersion: '', callGasMax: 1, callTimeMaxMs: 5_000, cacheBytes },
    {
      store,
      sharedStatus,
      meter,
      config: chain.genesis.config,
      clock: createVirtualClock(),
      log: silent,
    },
  )
  const request = async (method: string, ...params: unknown[]): Promise<string> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 9_007_199_254_740_000, method, params }))
    const response = await handler.handle(body, { signal: new AbortController().signal })
    assert.ok('items' in response)
    const [item] = response.items
    if (item?.kind === 'responded') return item.json
    if (item?.kind === 'forward' && item.reason === 'unknown_block') return item.otherwise
    assert.equal(item?.kind, 'encoded')
    const text = fromUtf8(joinParts(item.parts))
    response.free?.()
    return text
  }
  /** Returns the parts of a response that belong to the cache. */
  const cachedParts = async (method: string, ...params: unknown[]): Promise<Uint8Array[]> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const response = await handler.handle(body, { signal: new AbortController().signal })
    const [item] = 'items' in response ? response.items : []
    assert.equal(item?.kind, 'encoded')
    return item.parts.filter((part) => typeof part !== 'string').filter((part) => cacheMarkOf(part))
  }
  const look = <T>(read: (storeView: StoreView) => T): T => {
    const storeView = store.view()
    try {
      return read(storeView)
    } finally {
      storeView.release()
    }
  }
  return { request, cachedParts, chain, look, meter, handler, store }
}

const response = (result: Json): string =>
  JSON.stringify({ jsonrpc: '2.0', id: 9_007_199_254_740_000, result })

for (const cacheBytes of [0, 10_000_000]) {
  test(`results match the decoded block with a cache of ${cacheBytes} bytes`, async () => {
    const { request, chain, look, store } = replica(cacheBytes)
    const ommer = chain.next({ extra: 'ommer' }).block.header
    const frame = chain.next({ ...BUSY, parent: chain.genesis, ommers: [ommer] })
    store.commit((writer) => writer.apply(frame))
    const { header, transactions, senders } = frame.block
    const block = look((storeView) => storeView.block(1))
    const receipts = look((storeView) => storeView.receipts(1))
    assert.ok(block !== undefined && receipts !== undefined)
    const receiptJsons = transactions.map((transaction, index) =>
      receiptJson({
        header,
        transaction,
        index,
        blobGasPrice: undefined,
        sender: senders[index] as Uint8Array,
        receipt: receipts[index] as NonNullable<(typeof receipts)[number]>,
      }),
    )
    for (const _ of ['made', 'kept']) {
      assert.equal(await request('eth_getBlockByNumber', '0x1', true), response(blockJson(block, 'full')))
      assert.equal(
        await request('eth_getBlockByHash', header.hash, false),
        response(blockJson(block, 'hashes')),
      )
      assert.equal(await request('eth_getBlockReceipts', '0x1'), response(receiptJsons))
      for (const index of [0, 1, 58, 69]) {
        const hash = toHex(transactions[index]?.hash as Uint8Array)
        assert.equal(await request('eth_getTransactionReceipt', hash), response(receiptJsons[index] as Json))
        const transaction = transactions[index]
        const sender = senders[index]
        assert.ok(transaction !== undefined && sender !== undefined)
        assert.equal(
          await request('eth_getTransactionByHash', hash),
          response(transactionJson(transaction, sender, header, index)),
        )
      }
      const logs: Json[] = receipts.flatMap((receipt, index) =>
        receipt.logs.map((log, i) =>
          logJson(log, createLogContext(header), {
            transactionHash: transactions[index]?.hash as Uint8Array,
            transactionIndex: index,
            logIndex: receipt.firstLogIndex + i,
          }),
        ),
      )
      assert.ok(logs.length > 100)
      assert.equal(
        await request('eth_getLogs', { address: toHex(CONTRACT), fromBlock: '0x1' }),
        response(logs),
      )
    }
  })
}

test('cached blocks, receipts and logs are parts of responses, and logs are joined with those of other blocks', async () => {
  const [cached, uncached] = [10_000_000, 0].map((cacheBytes) => {
    const one = replica(cacheBytes)
    const few = { logs: BUSY.logs?.slice(0, 2) ?? [] }
    for (const block of [BUSY, few, BUSY, BUSY])
      one.store.commit((writer) => writer.apply(one.chain.next(block)))
    return one
  })
  assert.ok(cached && uncached)

  const logs = (fromBlock: string, toBlock: string) =>
    ['eth_getLogs', { address: toHex(CONTRACT), fromBlock, toBlock }] as const
  for (const [[method, ...params], count] of [
    [['eth_getBlockByNumber', '0x1', true], 1],
    [['eth_getBlockReceipts', '0x1'], 1],
    [logs('0x3', '0x3'), 1],
    [logs('0x1', '0x4'), 3],
    [logs('0x2', '0x3'), 1],
  ] as const) {
    for (const _ of ['made', 'kept'])
      assert.equal(await cached.request(method, ...params), await uncached.request(method, ...params))
    const parts: Uint8Array[] = await cached.cachedParts(method, ...params)
    const again: Uint8Array[] = await cached.cachedParts(method, ...params)
    assert.equal(parts.filter((part, i) => part === again[i]).length, count, method)
  }
})

for (const [transactions, cacheBytes, isListed] of [
  [70, 10_000_000, true],
  [70, 400_000, false],
  [1_600, 100_000_000, false],
] as const)
  test(`single receipts of a block of ${transactions} ${isListed ? 'come' : 'never come'} from its list, with a cache of ${cacheBytes} bytes`, async () => {
    const { request, chain, meter, store } = replica(cacheBytes)
    const frame = chain.next({ logs: Array.from({ length: transactions }, (_, i) => BUSY.logs?.[i] ?? []) })
    store.commit((writer) => writer.apply(frame))
    const heldBytes = () => Number(/cache_size_bytes (\d+)/.exec(meter.render())?.[1])
    const receiptAt = (index: number) =>
      request('eth_getTransactionReceipt', toHex(frame.block.transactions[index]?.hash as Uint8Array))

    const first = await receiptAt(1)
    const heldBefore = heldBytes()
    for (let i = 0; i < transactions / 2; i++) assert.equal(await receiptAt(1), first)
    assert.equal(heldBytes() > heldBefore, isListed)

    const singles: unknown[] = []
    for (let i = 0; i < transactions; i++) singles.push(JSON.parse(await receiptAt(i)).result)
    assert.deepEqual(singles, JSON.parse(await request('eth_getBlockReceipts', '0x1')).result)
  })

test('after a reorg, a number resolves to the new block and the old block is unknown', async () => {
  const { request, chain, look, meter, store } = replica(10_000_000)
  const old = chain.next(BUSY)
  store.commit((writer) => writer.apply(old))
  const before = await request('eth_getBlockByNumber', '0x1', true)
  const receiptsBefore = await request('eth_getBlockReceipts', '0x1')
  const other: Frame = chain.next({ ...BUSY, parent: chain.genesis, extra: 'other' })
  store.commit((writer) => {
    writer.undo()
    writer.apply(other)
  })
  const block = look((storeView) => storeView.block(1))
  assert.ok(block !== undefined)
  const after = await request('eth_getBlockByNumber', '0x1', true)
  assert.equal(after, response(blockJson(block, 'full')))
  assert.notEqual(after, before)
  assert.notEqual(await request('eth_getBlockReceipts', '0x1'), receiptsBefore)
  assert.equal(await request('eth_getBlockByHash', old.block.header.hash, true), response(null))
  assert.match(meter.render(), /cache_lookups_total\{outcome="miss"\} 4\n/)
})

test('a large response keeps its buffer until it is consumed, after which the buffer is reused', async (t) => {
  const { request, chain, handler, store } = replica(0)
  store.commit((writer) => writer.apply(chain.next(BUSY)))
  const call = { jsonrpc: '2.0', id: 9_007_199_254_740_000, method: 'eth_getBlockReceipts', params: ['0x1'] }
  const response = await createTestPort(t, handler).send({ body: utf8(JSON.stringify(call)) })
  assert.ok(response.taken !== undefined, 'the response uses a borrowed buffer')
  const text = await request('eth_getBlockReceipts', '0x1')
  assert.equal(fromUtf8(bodyToBytes(response)), text)
  response.taken()
  assert.notEqual(fromUtf8(bodyToBytes(response)), text)
})
