/** Checks, for each method that reads one item of a block, that its work does not grow with the block. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { silent } from '#base/io/logger.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { responseText } from '#cluster/link/codec/response.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'

/** An item may straddle two rows in one block, and not in the other. */
const EXTRA_ROWS_MAX = 4
const small = openBlock(64)
const large = openBlock(2_048)

for (const method of Object.keys(small.calls))
  test(`${method} reads no more rows of a large block than of a small one`, async () => {
    const few = await small.rowsReadBy(method)
    const many = await large.rowsReadBy(method)
    assert.ok(many <= few + EXTRA_ROWS_MAX, `it read ${many} rows instead of ${few}`)
  })

test('every method of a replica that is named after one item has an example', () => {
  const isSingle =
    /_(get(Raw)?(Header|Uncle|Transaction(?!Count))|getBlockTransactionCount|(trace|replay)?transaction)/i
  for (const [method, { where }] of Object.entries(METHODS))
    if (where === 'replica' && isSingle.test(method)) assert.ok(method in small.calls, method)
})

/** Returns the parameters that select the transaction at `index` of block 1, its log, or a part of that block. */
function callsFor(block: string, hash: string, index: number): Record<string, readonly unknown[]> {
  const number = '0x1'
  const at = quantityText(index)
  const call = { to: toHex(makeAddress(0xb001)) }
  return {
    eth_getHeaderByNumber: [number],
    eth_getHeaderByHash: [block],
    debug_getRawHeader: [number],
    eth_getBlockTransactionCountByNumber: [number],
    eth_getBlockTransactionCountByHash: [block],
    eth_getUncleCountByBlockNumber: [number],
    eth_getUncleCountByBlockHash: [block],
    eth_getUncleByBlockNumberAndIndex: [number, '0x0'],
    eth_getUncleByBlockHashAndIndex: [block, '0x0'],
    eth_getTransactionByHash: [hash],
    eth_getTransactionByBlockNumberAndIndex: [number, at],
    eth_getTransactionByBlockHashAndIndex: [block, at],
    eth_getRawTransactionByHash: [hash],
    eth_getRawTransactionByBlockNumberAndIndex: [number, at],
    eth_getRawTransactionByBlockHashAndIndex: [block, at],
    debug_getRawTransaction: [hash],
    eth_getTransactionReceipt: [hash],
    drover_transactionStatus: [hash],
    eth_getLogs: [{ blockHash: block, address: toHex(makeAddress(index)) }],
    drover_getLogs: [{ fromBlock: number, address: toHex(makeAddress(index)) }],
    debug_traceTransaction: [hash],
    debug_traceCall: [call, number, { txIndex: at, tracer: 'prestateTracer' }],
    eth_callMany: [[{ transactions: [call] }], { blockNumber: number, transactionIndex: index }],
    trace_transaction: [hash],
    trace_get: [hash, ['0x0']],
    trace_replayTransaction: [hash, ['trace']],
  }
}

/** Stores a block of about `length` transactions, each with a sender and a log of its own. */
function openBlock(length: number) {
  const builder = createChainBuilder({
    accounts: Array.from({ length }, (_, i) => ({
      address: makeAddress(0xa000 + i),
      after: { nonce: BigInt(i), balance: 10n ** 18n, codeHash: fromHex(EMPTY_CODE_HASH) },
    })),
  })
  const { config, header } = builder.genesis
  const logs = Array.from({ length }, (_, i) => [
    { address: makeAddress(i), topics: [], data: new Uint8Array(0) },
  ])
  const { block, receipts, ...built } = builder.next({ logs, ommers: [header] })
  // The builder's first transaction has too little gas to run.
  const frame = {
    ...built,
    block: { ...block, transactions: block.transactions.slice(1), senders: block.senders.slice(1) },
    receipts: receipts.slice(1),
  }
  const hash = toHex(frame.block.transactions.at(-1)?.hash as Uint8Array)
  const calls = callsFor(frame.block.header.hash, hash, length - 2)

  let rows = 0
  const kv = memoryKeyValue()
  const read = (): ReadTx => {
    const tx = kv.read()
    return {
      get: (table, key) => (rows++, tx.get(table, key)),
      seek: (table, key) => (rows++, tx.seek(table, key)),
      seekBefore: (table, key) => (rows++, tx.seekBefore(table, key)),
      next: (table) => (rows++, tx.next(table)),
      release: () => tx.release(),
    }
  }
  const store = openStore({ ...kv, read }, { compress: stored })
  store.initialise(builder.identity, builder.genesis)
  store.commit((writer) => writer.apply(frame))
  store.commit((writer) => void writer.index(1e9))
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()

  const rowsReadBy = async (method: string): Promise<number> => {
    // Only a replay may rely on the cache, which its second run fills.
    const cacheBytes = /trace|callMany/.test(method) ? 1e6 : 0
    const handler = createTestHandler(
      { ...REPLICA_DEFAULTS, clientVersion: '', cacheBytes },
      {
        store,
        sharedStatus,
        config,
        clock: createVirtualClock(),
        log: silent,
        meter: createMeterRegistry(),
      },
    )
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: calls[method] }))
    const send = async () => handler.handle(body, new AbortController())
    const first = await send()
    await send()
    store.commit(() => {}) // so that no state is cached
    rows = 0
    const response = await send()
    handler.releaseIdleView()
    assert.deepEqual(response, first)
    assert.ok('items' in response)
    assert.match(responseText(response) ?? '', /^\{"jsonrpc":"2.0","id":1,"result":(?!null|\[\]|"0x")/)
    return rows
  }
  return { calls, rowsReadBy }
}
