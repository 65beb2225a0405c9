import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { ambiguousRequests } from '#ethereum/rpc/dialect/testing/ambiguous-requests.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { pin } from './pin.ts'

const ref = (number: number): BlockRef => ({
  number,
  hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
})
const head = { position: 1, head: ref(20), safe: ref(15), finalized: ref(10) }
const at = (number: number) => ({ number: `0x${number.toString(16)}`, hash: ref(number).hash })
const AT = at(20)

/** Pins a call after a replica that has the blocks from 8 on. A block's hash also stands for one of its transactions. */
const forwarded = (method: string, ...given: unknown[]): unknown => {
  const call = ownCall(method, given)
  const { blocks } = needOf(call, { head, numberOf: ({ hash }) => Number(hash.slice(2)) })
  const known = blocks.map(({ number = 0 }) => (number >= 8 && number <= 20 ? ref(number) : undefined))
  const { params, at, held } = pin(call, { head, chainFrom: 8 }, known)
  return JSON.parse(JSON.stringify({ params, at, held }))
}

test('pin replaces a tag or number with the local block hash', () => {
  const block = (number: number) => ({ params: ['0xaa', { blockHash: ref(number).hash }], held: true })
  assert.deepEqual(forwarded('eth_getBalance', '0xaa'), block(20))
  assert.deepEqual(forwarded('eth_getBalance', '0xaa', 'latest'), block(20))
  assert.deepEqual(forwarded('eth_getBalance', '0xaa', 'safe'), block(15))
  assert.deepEqual(forwarded('eth_call', {}, 'finalized', {}), {
    params: [{}, { blockHash: ref(10).hash }, {}],
    held: true,
  })
  assert.deepEqual(forwarded('eth_getProof', '0xaa', [], '0x9'), {
    params: ['0xaa', [], { blockHash: ref(9).hash }],
    held: true,
  })
})

test('pin keeps the number of a block without a known hash, and pins the finalized block', () => {
  assert.deepEqual(forwarded('eth_getBalance', '0xaa', '0x7'), { params: ['0xaa', '0x7'], at: at(10) })
})

test('pin leaves pending, earliest and block hashes unchanged', () => {
  for (const selector of ['pending', 'earliest', { blockHash: ref(3).hash }])
    assert.deepEqual(forwarded('eth_getBalance', '0xaa', selector), { params: ['0xaa', selector] })
  const here = { blockHash: ref(9).hash, requireCanonical: true }
  assert.deepEqual(forwarded('eth_getBalance', '0xaa', here), { params: ['0xaa', here], held: true })
  assert.deepEqual(forwarded('eth_getTransactionByHash', '0x01'), { params: ['0x01'] })
})

test('pin pins the newest block of a call for methods that take only numbers', () => {
  assert.deepEqual(forwarded('eth_getBlockByNumber', 'latest', false), { params: ['0x14', false], at: AT })
  assert.deepEqual(forwarded('eth_feeHistory', 5, 'safe', []), { params: [5, '0xf', []], at: at(15) })
  assert.deepEqual(forwarded('eth_getLogs', { fromBlock: 'earliest' }), {
    params: [{ fromBlock: 'earliest', toBlock: '0x14' }],
    at: AT,
  })
  assert.deepEqual(forwarded('eth_getLogs', { blockHash: ref(3).hash }), {
    params: [{ blockHash: ref(3).hash }],
  })
})

test('pin pins a log range in every spelling that geth accepts', () => {
  assert.deepEqual(
    forwarded('eth_getLogs', { FromBlock: '0x1', TOBLOCK: 'safe', blockHash: null, Topics: [] }),
    { params: [{ fromBlock: '0x1', toBlock: '0xf', topics: [] }], at: at(15) },
  )
})

test('pin keeps the criteria of a trace filter, whose range starts at block 0', () => {
  const criteria = { fromAddress: ['0xaa'], toAddress: ['0xbb'], mode: 'intersection', after: 1, count: 2 }
  assert.deepEqual(forwarded('trace_filter', criteria), {
    params: [{ ...criteria, fromBlock: '0x0', toBlock: '0x14' }],
    at: AT,
  })
})

test('pin pins the unfinalized block that a bare hash of a block or transaction names', () => {
  for (const method of ['debug_traceTransaction', 'trace_transaction', 'debug_traceBlockByHash']) {
    assert.deepEqual(forwarded(method, ref(12).hash), { params: [ref(12).hash], at: at(12) }, method)
    for (const { hash } of [ref(0), ref(10), ref(21)])
      assert.deepEqual(forwarded(method, hash), { params: [hash] })
  }
  const blockHash = ref(12).hash
  assert.deepEqual(forwarded('eth_getLogs', { BlockHash: blockHash }), {
    params: [{ blockHash }],
    at: at(12),
  })
})

test('pin rewrites what reth would read differently from geth', () => {
  for (const [method, given, unambiguous] of ambiguousRequests(() => `0x${'ab'.repeat(20)}`, ref(9).hash)) {
    assert.deepEqual(toClientParams(method, given), unambiguous, method)
    assert.deepEqual(forwarded(method, ...given), forwarded(method, ...unambiguous), method)
  }
})

test('pin keeps unknown fields, the options of a tracer and invalid values', () => {
  for (const [method, ...params] of [
    ['debug_traceCall', { newField: '0X1' }, 'pending', { tracerConfig: { Tracer: '0X', type: 1 } }],
    ['eth_getStorageAt', 7, '1_0', 'pending'],
    ['eth_call', { data: '0x01', input: null }, 'pending'],
    ['eth_fillTransaction', { data: '0x01', input: '0x02' }],
  ] as const)
    assert.deepEqual(forwarded(method, ...params), { params })
})

test('pin pins the state context of eth_callMany, without the fields that a replica ignores', () => {
  const bundles = [{ transactions: [{ To: '0xaa', gas: 9 }], blockOverride: { timestamp: 1 } }]
  const canonical = [{ transactions: [{ to: '0xaa', gas: '0x9' }], blockOverride: { time: '0x1' } }]
  for (const [context, blockNumber] of [
    [null, '0x14'],
    [{ BlockNumber: '0x1', blockHash: ref(9).hash }, '0x14'],
    [{ blockNumber: { blockNumber: 'safe' } }, '0xf'],
    [{ blockNumber: { blockHash: ref(20).hash } }, ref(20).hash],
  ])
    assert.deepEqual(forwarded('eth_callMany', bundles, context), {
      params: [canonical, { blockNumber }],
      at: blockNumber === '0xf' ? at(15) : AT,
    })
})
