import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { lenientRequests } from '#ethereum/rpc/dialect/testing/lenient-requests.ts'
import { canonicalBody } from './lenient-params.ts'

const ADDRESS = `0x${'12'.repeat(20)}`
const HASH = `0x${'34'.repeat(32)}`
const textOf = (method: string, params: unknown): string =>
  JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
const rewritten = (text: string): string => fromUtf8(canonicalBody(utf8(text)))
const paramsOf = (method: string, params: unknown): unknown =>
  JSON.parse(rewritten(textOf(method, params))).params

test('canonicalBody rewrites every lenient form of every method, and leaves canonical requests alone', () => {
  for (const { method, form, canonical, lenient } of lenientRequests({
    address: ADDRESS,
    hash: HASH,
    number: 26,
  })) {
    assert.deepEqual(paramsOf(method, lenient), canonical, `${method} with ${form}`)
    const body = utf8(textOf(method, canonical))
    assert.equal(canonicalBody(body), body, method)
  }
})

test("canonicalBody takes reth's names, defaults and subscriptions", () => {
  for (const [method, lenient, canonical] of [
    ['eth_getStorageAt', { index: '10', address: ADDRESS, block_number: 'Safe' }, [ADDRESS, '0xa', 'safe']],
    [
      'eth_call',
      { request: {}, blockOverrides: { baseFee: 7 }, odd: 1 },
      [{}, null, null, { baseFeePerGas: '0x7' }],
    ],
    ['eth_call', [{ value: '0x', gas: '1_0', nonce: '0b11' }], [{ value: '0x0', gas: '0xa', nonce: '0x3' }]],
    [
      'eth_getStorageValues',
      { requests: { [ADDRESS]: [1] } },
      [{ [ADDRESS]: [`0x${'1'.padStart(64, '0')}`] }],
    ],
    ['eth_feeHistory', { blockCount: 4, newest_block: '0x01' }, ['0x4', '0x1', []]],
    ['eth_subscribe', ['logs'], ['logs', {}]],
    [
      'eth_subscribe',
      { kind: 'logs', params: { address: [ADDRESS.slice(2)] } },
      ['logs', { address: [ADDRESS] }],
    ],
    ['eth_subscribe', ['newHeads', null], ['newHeads']],
    ['debug_subscribe', ['traceChain', '0x01', '0x02'], ['traceChain', '0x1', '0x2']],
  ] as const)
    assert.deepEqual(paramsOf(method, lenient), canonical)
})

test('canonicalBody changes nothing that reth rejects too, or that would change the meaning', () => {
  for (const [method, params] of [
    ['eth_getBalance', [ADDRESS.slice(4), '26']],
    ['eth_getBalance', [ADDRESS, `0x${'1'.padStart(64, '0')}`]],
    ['eth_call', [{ value: -1, gas: 1.5, nonce: 1e30, data: '123', gasPrice: 'ff' }]],
    ['eth_subscribe', ['newHeads', { cursor: true }]],
    ['eth_unknown', { a: '0x01' }],
  ] as const)
    assert.deepEqual(paramsOf(method, params), params)
})

test('canonicalBody keeps large integers, ids, notifications and the invalid elements of a batch', () => {
  const batch = (value: string): string =>
    `[7, {"jsonrpc":"2.0","id":12345678901234567890,"method":"eth_call","params":[{"value":${value}}]},` +
    ` {"id":2}, {"jsonrpc":"2.0","method":"eth_call","params":[{"value":${value}}]}]`
  assert.equal(rewritten(batch('1000000000000000001')), batch('"0xde0b6b3a7640001"'))
})

test('canonicalBody accepts any JSON as parameters, and a second pass changes nothing', async () => {
  const method = fc.constantFrom(...Object.keys(METHODS), 'eth_subscribe', 'debug_subscribe')
  const value = fc.jsonValue({ maxDepth: 3 })
  await fc.assert(
    fc.property(method, fc.oneof(value, fc.array(value)), (name, params) => {
      const once = rewritten(textOf(name, params))
      assert.equal(rewritten(once), once)
    }),
    { numRuns: 200 },
  )
})

test('canonicalBody keeps a nonce key, and drops any other surplus parameter', () => {
  const thirdOf = (method: string, third: unknown) =>
    (paramsOf(method, [ADDRESS, 'latest', third]) as unknown[])[2]
  assert.deepEqual(
    ['0x05', 5, null, {}].map((third) => thirdOf('eth_getTransactionCount', third)),
    ['0x5', '0x5', undefined, undefined],
  )
  assert.equal(thirdOf('eth_getBalance', '0x5'), undefined)
})
