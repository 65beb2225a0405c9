import assert from 'node:assert/strict'
import test from 'node:test'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { METHODS } from '#rpc/method-table.ts'
import { NO_RESPONSE, pinCall, type Reply, whyNotSent } from '#rpc/compare/calls.ts'
import { parseRequest } from '#compare/captured-requests.ts'
import { Comparison } from '#compare/comparison.ts'
import { Endpoint } from '#compare/endpoint.ts'
import { firstDifference, judge } from '#rpc/compare/judge.ts'

const error = (code: number, message: string): Reply => ({ error: { code, message } })

test('whyNotSent lets only reads through, and signed transactions only on request', () => {
  const isSent = (method: string, sendsTransactions: boolean, params: unknown = []) =>
    whyNotSent({ method, params }, { sendsTransactions }) === undefined
  const withEffects = Object.keys(METHODS).filter((name) => /send|sign|Filter/.test(name))
  const unknown = ['admin_addPeer', 'debug_setHead', 'eth_subscribe', 'ETH_sendRawTransaction', 'evm_mine']
  for (const method of [...withEffects, ...unknown]) {
    assert.equal(isSent(method, false), false, method)
    assert.equal(isSent(method, true), /^(eth|bor)_sendRaw/.test(method), method)
  }
  assert.deepEqual(
    [[], ['/file'], { file: '/file' }].map((params) => isSent('debug_getBadBlocks', true, params)),
    [true, false, false],
  )
  assert.ok(isSent('eth_call', false) && isSent('trace_filter', false))
})

test('pinCall replaces tags, and the latest block that a call leaves out', () => {
  const cases: [string, unknown[], unknown[]][] = [
    ['eth_getBalance', ['0xa'], ['0xa', '0x9']],
    ['eth_call', [{ data: 'latest' }, null, {}], [{ data: 'latest' }, '0x9', {}]],
    ['eth_getCode', ['0xa', { blockNumber: 'safe' }], ['0xa', { blockNumber: '0x7' }]],
    ['eth_feeHistory', ['0x4', 'latest'], ['0x4', '0x9']],
    ['eth_getLogs', [{}], [{ fromBlock: '0x9', toBlock: '0x9' }]],
    ['eth_getLogs', [{ blockHash: '0xb' }], [{ blockHash: '0xb' }]],
    ['eth_getBlockByNumber', ['finalized', true], ['finalized', true]],
    ['eth_getAccount', ['0xa'], ['0xa', '0x9']],
    ['eth_getBalance', [], []],
  ]
  for (const [method, params, pinned] of cases)
    assert.deepEqual(pinCall({ method, params }, { latest: '0x9', safe: '0x7' }).params, pinned, method)
})

test('judge tells differences from refusals, known differences and replies that prove nothing', () => {
  const one = { result: '0x1' }
  const cases: [string, Reply, Reply, string][] = [
    ['eth_call', one, one, 'same'],
    ['eth_call', one, { result: '0x2' }, 'different'],
    ['eth_call', one, error(3, 'execution reverted'), 'different'],
    ['eth_call', one, error(3, 'execution reverted: use --force'), 'different'],
    ['eth_mining', error(-32601, 'method not found'), error(-32601, 'method not found'), 'skipped'],
    ['txpool_status', one, { result: '0x2' }, 'skipped'],
    ['eth_call', error(-32000, 'out of gas'), one, 'different'],
    ['eth_getTransactionReceipt', { result: {} }, { result: null }, 'different'],
    ['eth_call', one, error(-32005, 'too many requests, try again'), 'refused'],
    ['eth_call', one, error(-32002, 'request timed out'), 'refused'],
    ['debug_traceTransaction', one, error(-32000, 'execution timeout'), 'refused'],
    ['debug_traceTransaction', error(-32000, 'execution timeout'), one, 'skipped'],
    ['debug_traceBlockByHash', { result: [one, { error: 'execution timeout' }] }, { result: [] }, 'skipped'],
    ['debug_traceBlockByHash', { result: [one] }, { result: [{ error: 'execution timeout' }] }, 'skipped'],
    ['debug_traceBlockByHash', { result: [{ error: 'out of gas' }] }, { result: [one] }, 'different'],
    ['eth_call', one, error(NO_RESPONSE, 'HTTP 502: Bad Gateway'), 'refused'],
    [
      'eth_gasPrice',
      one,
      error(-32601, 'the method eth_gasPrice does not exist/is not available'),
      'refused',
    ],
    [
      'debug_traceCall',
      one,
      error(-32000, 'JavaScript tracers are off by default: enable them with --forward-methods'),
      'refused',
    ],
    ['eth_getLogs', one, error(-32602, 'query exceeds max block range 5. Try with …'), 'refused'],
    ['eth_call', one, error(-32600, 'batch too large'), 'refused'],
    ['eth_getLogs', error(-32602, 'exceed maximum block range 5'), one, 'skipped'],
    ['web3_clientVersion', { result: 'Geth' }, { result: 'drover' }, 'known'],
    ['eth_sendRawTransaction', error(-32000, 'already known'), one, 'known'],
    ['eth_getTransactionReceipt', { result: null }, { result: {} }, 'known'],
    ['eth_maxPriorityFeePerGas', one, { result: '0x2' }, 'skipped'],
    ['eth_gasPrice', one, { result: '0x2' }, 'different'],
    ['eth_call', error(-32000, `historical state ${'ab'.repeat(32)} is not available`), one, 'skipped'],
    ['eth_call', error(NO_RESPONSE, 'refused'), error(NO_RESPONSE, 'refused'), 'skipped'],
  ]
  for (const [method, client, gateway, kind] of cases)
    assert.equal(
      judge({ method, params: [] }, client, gateway).kind,
      kind,
      JSON.stringify([method, client, gateway]),
    )
})

test('Comparison excuses missing data only for a block that was reorged out', async (t) => {
  const [canonical, side] = ['aa', 'bb'].map((byte) => `0x${byte.repeat(32)}`)
  const start = async (logs: Reply) => {
    const replies: Record<string, Reply> = { eth_blockNumber: { result: '0x1' }, eth_getLogs: logs }
    const block = { result: { number: '0x1', hash: canonical } }
    const server = createServer((request, response) => {
      void json(request).then((call) =>
        response.end(JSON.stringify({ id: 1, ...(replies[(call as { method: string }).method] ?? block) })),
      )
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const endpoint = new Endpoint(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, 60_000)
    t.after(() => {
      endpoint.close()
      server.close()
    })
    return endpoint
  }
  const client = await start(error(-32000, 'failed to get logs for block #1 (0xbb)'))
  const pair = { client, gateway: await start({ result: [] }) }
  const kinds: string[] = []
  const comparison = new Comparison(
    { sendsTransactions: false },
    { latency() {}, verdict: (_, { kind }) => void kinds.push(kind) },
  )
  for (const blockHash of [canonical, side])
    await comparison.compare(
      { isBatch: false, calls: [{ method: 'eth_getLogs', params: [{ blockHash }] }] },
      pair,
    )
  assert.deepEqual(kinds, ['different', 'skipped'])
})

test('firstDifference returns the first path in document order, and ignores the order of keys', () => {
  const pathOf = (a: unknown, b: unknown) => firstDifference({ result: a }, { result: b })?.path
  assert.equal(pathOf({ a: 1, b: [] }, { b: [], a: 1 }), undefined)
  assert.equal(
    pathOf({ logs: [{ a: 1 }, { a: 2, b: 2 }], z: 1 }, { logs: [{ a: 1 }, { a: 3, b: 3 }], z: 2 }),
    'result.logs[1].a',
  )
  assert.deepEqual(
    [pathOf([1], [1, 2]), pathOf({}, { a: null }), pathOf([], {})],
    ['result[1]', 'result.a', 'result'],
  )
})

test('parseRequest reads calls, batches and quoted bodies, and nothing else', () => {
  const call = { method: 'eth_chainId', params: [] }
  const body = JSON.stringify([{ ...call, id: 1, Method: 'debug_setHead' }])
  for (const line of [body, JSON.stringify(body)])
    assert.deepEqual(parseRequest(line), { calls: [call], isBatch: true })
  for (const line of ['{', 'null', '[]', '[null]', '"-"', '{"method":1}'])
    assert.equal(parseRequest(line), undefined, line)
})
