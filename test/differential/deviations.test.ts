import assert from 'node:assert/strict'
import test from 'node:test'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import {
  DEVIATIONS,
  deviationOf,
  ON_OTHER_CHAINS,
  type ResponsePair,
  type RpcReply,
  WITHOUT_REPLICAS,
} from './deviations.ts'
import { Fields, fields, Raw } from './json-text.ts'
import type { Request } from './requests.ts'

const ALICE = `0x${'a1'.repeat(20)}`
const PRECOMPILE = `0x${'1'.padStart(40, '0')}`
const SIDE = `0x${'5e'.repeat(32)}`
const HEAD = 2_000

const call = (method: string, ...params: unknown[]): Request => ({ method, params })
const failure = (message: string, code = -32_000): RpcReply => ({ error: { code, message } })
const traceCall = (options: object, gas?: string) => call('debug_traceCall', { gas }, 'latest', options)
const simulation = (...blockStateCalls: unknown[]) => call('eth_simulateV1', { blockStateCalls })
const mux = (tracerConfig: object) => ({ tracer: 'muxTracer', tracerConfig })
const many = (length: number, value: unknown): unknown[] => Array(length).fill(value)

/** A replica and geth have different results for a call, unless `more` says otherwise. */
function pairOf(more: Partial<ResponsePair>): ResponsePair {
  const replies = { geth: { result: '0x1' }, ours: { result: '0x2' } }
  return { request: call('eth_call', {}), ...replies, by: 'replica', sides: [SIDE], head: HEAD, ...more }
}

const withCode = { stateOverrides: { [ALICE]: { code: '0x00' } } }
/** For each rule in docs/reference/forwarding.md: a call that is unbounded, and a similar one that is not. */
const RULES: Readonly<Record<string, readonly [unbounded: Request, bounded: Request]>> = {
  'a call tracer': [traceCall({ tracer: 'erc7562Tracer' }), traceCall({ tracer: 'callTracer' })],
  'a tracer inside muxTracer': [traceCall(mux({ erc7562Tracer: {} })), traceCall(mux({ callTracer: {} }))],
  'the gas of 4byteTracer': [
    call('debug_traceCall', {}, 'pending', { tracer: '4byteTracer' }),
    call('debug_traceCall', { gas: '0x7000000' }, 'pending', { tracer: '4byteTracer' }),
  ],
  'the gas of a prestate': [
    traceCall({ tracer: 'prestateTracer' }, '0x100000'),
    traceCall({ tracer: 'prestateTracer' }, '0x7a120'),
  ],
  'the code of a prestate': [
    traceCall({ tracer: 'prestateTracer' }),
    traceCall({ tracer: 'prestateTracer', tracerConfig: { disableCode: true } }),
  ],
  'a block in RLP': [call('debug_traceBlock', '0xc0'), call('debug_traceBlockByNumber', '0x1')],
  "a caller's transactions": [call('trace_callMany', [[{}, ['trace']]]), call('trace_call', {}, ['trace'])],
  'the pending block': [
    call('debug_traceBlockByNumber', 'pending'),
    call('debug_traceBlockByNumber', 'pending', { tracer: 'prestateTracer' }),
  ],
  'the pending block in trace_block': [call('trace_block', 'pending'), call('trace_block', 'latest')],
  vmTrace: [
    call('debug_traceTransaction', SIDE, { tracer: 'parityTracer', tracerConfig: { vmTrace: true } }),
    call('debug_traceTransaction', SIDE, { tracer: 'callTracer', tracerConfig: { vmTrace: true } }),
  ],
  'a repeated tracer': [
    traceCall(mux({ noopTracer: {}, muxTracer: { noopTracer: {} } })),
    traceCall(mux({ muxTracer: { noopTracer: {} } })),
  ],
  'a long tracerConfig': [
    traceCall({ tracer: 'noopTracer', tracerConfig: many(2_100, 0) }),
    traceCall({ tracer: 'noopTracer', tracerConfig: many(2_000, 0) }),
  ],
  'a range of numbers': [
    call('trace_filter', { fromBlock: '0x1', toBlock: '0x66' }),
    call('trace_filter', { fromBlock: '0x1', toBlock: '0x65' }),
  ],
  'a range up to the head': [
    call('trace_filter', { fromBlock: '0x1' }),
    call('trace_filter', { fromBlock: '0x7c0' }),
  ],
  'a lowered block number': [
    call('eth_call', {}, '0x402', {}, { number: '0x1' }),
    call('eth_call', {}, '0x401', {}, { number: '0x1' }),
  ],
  authorizations: [
    call('eth_call', { authorizationList: many(2_001, {}) }),
    call('eth_call', { authorizationList: many(2_000, {}) }),
  ],
  'an unknown field': [
    simulation(fields({ from: ALICE })),
    simulation({ calls: [fields({ to: ALICE, from: ALICE })] }),
  ],
  blobs: [
    simulation({ calls: [{ blobVersionedHashes: many(10, SIDE) }] }),
    simulation({ calls: [{ blobVersionedHashes: many(9, SIDE) }] }),
  ],
  withdrawals: [
    simulation({ blockOverrides: { withdrawals: many(1_025, {}) } }),
    simulation({ blockOverrides: { withdrawals: many(1_024, {}) } }),
  ],
  'a reserved address': [
    simulation({ stateOverrides: { [PRECOMPILE]: { code: '0x' } } }),
    simulation({ stateOverrides: { [PRECOMPILE]: { balance: '0x1' } } }),
  ],
  'code in many blocks': [simulation(...many(17, withCode)), simulation(...many(16, withCode))],
  'code and a block number': [
    simulation(withCode, { blockOverrides: { number: '0x800' } }),
    simulation({ blockOverrides: { number: '0x800' } }),
  ],
}

test('a refusal, or a retry without replicas, is excused only for a call that the docs list as unbounded', () => {
  const refusal = failure('to send it there anyway, set --forward-methods unboundedCalls')
  const retry = { error: retryError('no_replica') }
  for (const [rule, requests] of Object.entries(RULES)) {
    const excuses = (ours: RpcReply, more = {}) =>
      requests.map((request) => deviationOf(pairOf({ request, ours }), more))
    assert.deepEqual(excuses(refusal), ['unbounded-call', undefined], rule)
    assert.deepEqual(excuses(retry, WITHOUT_REPLICAS), ['unbounded-call', undefined], rule)
    assert.deepEqual(excuses(retry), [undefined, undefined], rule)
  }
})

test("the refusal of a call trace is excused if the node's own trace is large", () => {
  const ours = failure('to send it there anyway, set --forward-methods unboundedCalls')
  const geth = { result: { output: '0'.repeat(200_000) } }
  for (const request of [traceCall({ tracer: 'callTracer' }), call('trace_call', {}, ['trace'])])
    assert.equal(deviationOf(pairOf({ request, ours, geth })), 'unbounded-call')
})

const halted = (error: string, gasUsed = '0x1'): RpcReply => ({ result: { gasUsed, calls: [{ error }] } })
const unmarshal = (number: string) =>
  failure(`invalid argument 0: json: cannot unmarshal number ${number} into Go value`)
const twice = (key: string, first: unknown, last: unknown) =>
  call(
    'eth_call',
    new Fields([
      [key, first],
      [key, last],
    ]),
  )
const overrides = (...accounts: string[]) =>
  call('eth_simulateV1', fields({ stateOverrides: new Fields(accounts.map((at) => [at, {}])) }))
const invalidAccount = (length: number) =>
  failure(`invalid argument 0: hex string has length ${length}, want 40 for Address`)

type Change = Partial<ResponsePair>
/** For each excuse: a difference that it covers, and changes that each put that difference outside it. */
const CASES: Record<Exclude<keyof typeof DEVIATIONS, 'unbounded-call'>, readonly [Change, ...Change[]]> = {
  'client-version': [{ request: call('web3_clientVersion') }, { ours: failure('failed') }],
  syncing: [
    { request: call('eth_syncing'), geth: { result: false }, ours: { result: {} } },
    { ours: { result: null } },
  ],
  capabilities: [
    { request: call('eth_capabilities'), geth: { result: { a: 1 } }, ours: { result: {} } },
    { geth: failure('too many arguments') },
  ],
  'deposit-log': [
    { geth: failure('failed to parse deposit logs'), ours: failure('invalid deposit event layout') },
    { ours: failure('internal error') },
  ],
  'block-rlp': [
    { geth: failure('could not decode block: a'), ours: failure('could not decode block: b') },
    { geth: { result: [] } },
  ],
  crash: [{ geth: failure('method handler crashed', -32_603) }, { ours: failure('internal error', -32_603) }],
  'gas-first': [
    { geth: halted('stack underflow (0 <=> 1)'), ours: halted('out of gas') },
    { ours: halted('out of gas', '0x2') },
    { geth: halted('write protection') },
  ],
  pending: [
    { request: call('eth_call', {}, 'pending'), ours: failure('pending state is not available') },
    { by: 'gateway' },
    { request: call('eth_call', {}) },
  ],
  'client-only': [
    {
      request: call('txpool_status'),
      ours: failure('this request needs a node: send it to a gateway that has --masters'),
    },
    { request: call('eth_getBalance', ALICE) },
    { request: simulation(withCode) },
    { request: call('eth_fillTransaction', { nonce: '0x1' }) },
  ],
  'large-block-override': [
    {
      request: call('eth_call', fields({ time: '0x20000000000000' })),
      ours: failure('2^53 and more is not supported'),
    },
    { request: call('eth_call', fields({ time: '0x1fffffffffffff' })) },
  ],
  'side-proof': [
    { request: call('eth_getProof', ALICE, [], SIDE), ours: failure('proofs require the state trie') },
    { ours: failure('internal error') },
  ],
  'no-keys': [
    { request: call('eth_resend'), geth: failure('not found'), ours: failure('unknown account') },
    { geth: { result: SIDE } },
  ],
  'javascript-tracer': [
    { request: traceCall(mux({ '{}': {} })), ours: failure('JavaScript tracers are off by default') },
    { request: traceCall(mux({ callTracer: {} })) },
    { request: traceCall({}) },
  ],
  'override-order': [
    { request: overrides('0x1234', '0x12'), geth: invalidAccount(2), ours: invalidAccount(4) },
    { request: overrides('0x12') },
    { geth: invalidAccount(6) },
  ],
  'too-long': [
    { ours: failure('request timed out') },
    { request: call('eth_getBalance', ALICE) },
    { geth: failure('execution aborted (timeout = 5s)') },
  ],
  'number-form': [
    { request: call('eth_feeHistory', new Raw('1e1')), geth: failure('invalid argument 0: invalid') },
    { geth: { result: {} } },
    { request: call('trace_block', 1), geth: { result: [] } },
    { request: call('eth_call'), geth: { result: '0x' }, ours: unmarshal('1.2e+29') },
  ],
  'repeated-key': [
    { request: twice('gas', 'x', '0x1'), geth: failure('invalid argument 0: no prefix') },
    { geth: { result: '0x1' } },
    { request: twice(ALICE, {}, { nonce: '0x1' }), geth: { result: '0x1' } },
  ],
}

for (const [name, [covered, ...changes]] of Object.entries(CASES))
  test(`${name} excuses its own difference, and no similar one`, () => {
    assert.equal(deviationOf(pairOf(covered)), name)
    for (const change of changes)
      assert.equal(deviationOf(pairOf({ ...covered, ...change })), undefined, JSON.stringify(change))
  })

test('client-rules excuses nothing on Ethereum', () => {
  const pair = pairOf({ ours: failure('on this chain only a node has traces') })
  assert.deepEqual([deviationOf(pair), deviationOf(pair, ON_OTHER_CHAINS)], [undefined, 'client-rules'])
})
