import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { encodeErrorResult, parseAbi } from 'viem'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { NO_RESPONSE, pinCall, type Reply, whyNotSent } from '#ethereum/rpc/compare/calls.ts'
import { parseRequest } from './captured-requests.ts'
import { Comparison } from './comparison.ts'
import { Endpoint } from './endpoint.ts'
import { requireGateway } from './run.ts'
import { firstDifference, judge, judgeOutcomes } from '#ethereum/rpc/compare/judge.ts'

const error = (code: number, message: string): Reply => ({ error: { code, message } })
const CANONICAL = `0x${'aa'.repeat(32)}`

/** Starts a server at block 1, which responds to all other methods with that block. */
async function startEndpoint(t: TestContext, given: Record<string, Reply>): Promise<Endpoint> {
  const replies: Record<string, Reply> = { eth_blockNumber: { result: '0x1' }, ...given }
  const block = { result: { number: '0x1', hash: CANONICAL } }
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

test("a gateway that passes on the node's version is not taken for the node", async (t) => {
  const web3_clientVersion = { result: 'Geth/v1.17.12' }
  const client = await startEndpoint(t, {
    web3_clientVersion,
    drover_status: error(-32601, 'no such method'),
  })
  const gateway = await startEndpoint(t, { web3_clientVersion, drover_status: error(-32000, 'no replica') })

  await requireGateway({ client, gateway })
  await assert.rejects(requireGateway({ client, gateway: client }), { code: 'options/wrong-port' })
})

test('whyNotSent lets only reads through, and signed transactions only on request', () => {
  const isSent = (method: string, sendsTransactions: boolean, params: unknown = []) =>
    whyNotSent({ method, params }, { sendsTransactions }) === undefined
  const withEffects = Object.keys(METHODS).filter((name) => /send|sign|Filter/.test(name))
  const unknown = ['admin_addPeer', 'debug_setHead', 'eth_subscribe', 'ETH_sendRawTransaction', 'evm_mine']
  for (const method of [...withEffects, ...unknown]) {
    assert.equal(isSent(method, false), false, method)
    assert.equal(isSent(method, true), /^(eth|bor|base)_sendRaw/.test(method), method)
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

test('judgeOutcomes ignores the wording and the code of an error, but no difference of the outcome', () => {
  const halt = (message: string) => error(-32000, message)
  const revert = (reason: string, data: string): Reply => ({
    error: { code: 3, message: `execution reverted${reason && `: ${reason}`}`, data },
  })
  const reasonData = (reason: string) =>
    encodeErrorResult({ abi: parseAbi(['error Error(string)']), args: [reason] })
  const no = reasonData('no')
  const yes = reasonData('yes')
  const undefinedOpcode = halt('invalid opcode: opcode 0xe6 not defined')
  const cases: [string, Reply, Reply, string][] = [
    ['equal halts', undefinedOpcode, undefinedOpcode, 'same'],
    ['a name for an undefined opcode', halt('invalid opcode: DUPN'), undefinedOpcode, 'known'],
    ['another code', error(-32015, 'Bad instruction e6'), undefinedOpcode, 'known'],
    ["revm's halt reason", error(-32003, 'EVM error: OpcodeNotFound'), undefinedOpcode, 'known'],
    ['an opcode of the node', halt('self-delegate without delegation'), undefinedOpcode, 'different'],
    ['an opcode of the replica', undefinedOpcode, halt('write protection'), 'different'],
    ['an invalid operand', halt('invalid opcode: DUPN (operand: 0x5b)'), undefinedOpcode, 'different'],
    ['another cause of a halt', halt('out of gas'), halt('stack underflow (0 <=> 1)'), 'known'],
    ['a rejection', error(-32003, 'not enough funds'), halt('insufficient funds for transfer'), 'known'],
    ['revert data in the message', revert('0x1234', '0x1234'), revert('', '0x1234'), 'known'],
    ['revert data after the reason', revert(`no: ${no}`, no), revert('no', no), 'known'],
    ['an empty revert', revert('0x', '0x'), halt('execution reverted'), 'known'],
    ['a reason without its data', halt('execution reverted: no'), revert('no', no), 'known'],
    ['another reason without its data', halt('execution reverted: yes'), revert('no', no), 'different'],
    ['another reason', revert('yes', yes), revert('no', no), 'different'],
    ['other revert data', revert('', '0x12'), revert('', '0x34'), 'different'],
    ['revert data at one side', halt('execution reverted'), revert('', '0x34'), 'different'],
    ['a revert at the node', revert('', '0x'), undefinedOpcode, 'different'],
    ['a revert at the replica', undefinedOpcode, revert('', '0x'), 'different'],
    ['a success at the node', { result: '0x' }, undefinedOpcode, 'different'],
    ['a success at the replica', undefinedOpcode, { result: '0x' }, 'different'],
    ['another result', { result: '0x01' }, { result: '0x02' }, 'different'],
    ['a block that the node lacks', halt('header not found'), undefinedOpcode, 'different'],
    ['a block that the replica lacks', undefinedOpcode, halt('header not found'), 'different'],
    ['a bug of the replica', halt('out of gas'), error(-32603, 'internal error'), 'different'],
    ['an overloaded replica', undefinedOpcode, error(-32005, 'too many requests'), 'refused'],
    ['an overloaded node', error(-32005, 'too many requests'), undefinedOpcode, 'skipped'],
  ]
  for (const method of ['eth_call', 'eth_estimateGas'])
    for (const [name, client, gateway, kind] of cases)
      assert.equal(judgeOutcomes({ method, params: [] }, client, gateway).kind, kind, name)
})

test('Comparison ignores the wording of an error only with untrusted rules', async (t) => {
  const pair = {
    client: await startEndpoint(t, { eth_call: error(-32000, 'invalid opcode: DUPN') }),
    gateway: await startEndpoint(t, {
      eth_call: error(-32000, 'invalid opcode'),
      drover_callWithNearestRules: error(-32000, 'invalid opcode'),
    }),
  }
  const kinds: string[] = []
  for (const untrustedRules of [false, true])
    await new Comparison(
      { sendsTransactions: false, untrustedRules },
      { latency() {}, verdict: (_, { kind }) => void kinds.push(kind) },
    ).compare({ isBatch: false, calls: [{ method: 'eth_call', params: [{}] }] }, pair)
  assert.deepEqual(kinds, ['different', 'known'])
})

test('Comparison excuses missing data only for a block that was reorged out', async (t) => {
  const side = `0x${'bb'.repeat(32)}`
  const start = (logs: Reply) => startEndpoint(t, { eth_getLogs: logs })
  const client = await start(error(-32000, 'failed to get logs for block #1 (0xbb)'))
  const pair = { client, gateway: await start({ result: [] }) }
  const kinds: string[] = []
  const comparison = new Comparison(
    { sendsTransactions: false },
    { latency() {}, verdict: (_, { kind }) => void kinds.push(kind) },
  )
  for (const blockHash of [CANONICAL, side])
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
