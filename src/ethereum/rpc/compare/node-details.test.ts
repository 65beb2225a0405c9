import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Call } from './calls.ts'
import { judge } from './judge.ts'
import { NODE_DETAILS } from './node-details.ts'

const traced = (tracer?: string): Call => ({ method: 'debug_traceCall', params: [{}, 'latest', { tracer }] })
const entry = (address: string, ...storageKeys: string[]) => ({ address, storageKeys })
const creation = (gasCost: number) => ({ structLogs: [{ op: 'CREATE', gas: 900_000, gasCost }] })
const deposit = (contractAddress: string) => ({
  from: '0x0000000000000000000000000000000000000de2',
  depositNonce: '0x1',
  contractAddress,
})
const RECEIPT: Call = { method: 'eth_getTransactionReceipt', params: [`0x${'11'.repeat(32)}`] }

/** For each row: a call, the node's result, an accepted result, and one that is wrong in the same part. */
const CASES: Readonly<Record<string, readonly [Call, object, object, object]>> = {
  'list-order': [
    { method: 'eth_createAccessList', params: [{}, 'latest'] },
    { accessList: [entry('0xb', '0x2', '0x1'), entry('0xa')] },
    { accessList: [entry('0xa'), entry('0xb', '0x1', '0x2')] },
    { accessList: [entry('0xa', '0x1'), entry('0xb', '0x2')] },
  ],
  'header-size': [
    { method: 'eth_getHeaderByNumber', params: ['0x1'] },
    { number: '0x1', size: '0x200' },
    { number: '0x1' },
    { number: '0x1', size: '0x201' },
  ],
  'deposit-address': [
    RECEIPT,
    deposit('0xa6659fd7d7883e1391d40763f77d84632e010776'),
    deposit('0x2269e66dd7975131eaa50277c8fee19e5351b5da'),
    deposit(`0x${'22'.repeat(20)}`),
  ],
  'erc7562-usage': [
    traced('erc7562Tracer'),
    { usedOpcodes: { '0x60': 2 } },
    { usedOpcodes: {}, calls: [{ type: 'SELFDESTRUCT' }] },
    { usedOpcodes: {}, calls: [{ type: 'CALL' }] },
  ],
  'mux-gas': [
    traced('muxTracer'),
    { callTracer: { gas: '0x1', calls: [{ gas: '0x1' }] } },
    { callTracer: { gas: '0x5209', calls: [{ gas: '0x1' }] } },
    { callTracer: { gas: '0x5209', calls: [{ gas: '0x2' }] } },
  ],
  'halt-wording': [
    traced('callTracer'),
    { error: 'CreateCollision' },
    { error: 'contract address collision' },
    { error: 'execution reverted' },
  ],
  'gas-wording': [
    traced('callTracer'),
    { error: 'out of gas' },
    { error: 'out of gas: out of gas' },
    { error: 'write protection' },
  ],
  'absent-accounts': [
    traced('prestateTracer'),
    { post: {} },
    { post: { '0xa': { codeHash: `0x${'00'.repeat(32)}` } } },
    { post: { '0xa': { codeHash: `0x${'00'.repeat(32)}`, nonce: 1 } } },
  ],
  'fee-vaults': [
    traced('prestateTracer'),
    { [`0x42${'1a'.padStart(38, '0')}`]: {}, [`0x42${'1b'.padStart(38, '0')}`]: {}, '0xa': {} },
    { '0xa': {} },
    {},
  ],
  'creation-cost': [traced(), creation(890_000), creation(32_000), { structLogs: [] }],
}

test('judge accepts each detail of a node by its name, and no other difference beside it', () => {
  assert.deepEqual(Object.keys(CASES), Object.keys(NODE_DETAILS))
  for (const [name, [call, theirs, accepted, wrong]] of Object.entries(CASES)) {
    const verdictOn = (result: object) => judge(call, { result: theirs }, { result })
    assert.deepEqual(verdictOn(accepted), { kind: 'known', reason: name })
    assert.equal(verdictOn(wrong).kind, 'different', name)
    assert.equal(verdictOn({ ...accepted, gasUsed: '0x1' }).kind, 'different', name)
  }
})

test('judge accepts the accounts of eth_getDiffAccounts in any order, but no other list', () => {
  const kindOf = (method: string, result: string[]) =>
    judge({ method, params: ['0x1'] }, { result: ['0xa', '0xb'] }, { result }).kind

  assert.equal(kindOf('eth_getDiffAccounts', ['0xb', '0xa']), 'known')
  assert.equal(kindOf('eth_getDiffAccounts', ['0xb', '0xc']), 'different')
  assert.equal(kindOf('eth_getDiffAccounts', ['0xb', '0xa', '0xa']), 'different')
  assert.equal(kindOf('parlia_getValidators', ['0xb', '0xa']), 'different')
})

test("judge accepts a node's error that lacks geth's details, but not one with other details", () => {
  const funds = 'insufficient funds for gas * price + value'
  const ofGeth = `err: ${funds}: address 0x${'11'.repeat(20)} have 0 want 5 (supplied gas 9)`
  for (const [code, theirs, ours, kind] of [
    [-32000, 'intrinsic gas too low', 'err: intrinsic gas too low: have 1, want 2', 'known'],
    [-32000, 'intrinsic gas too low: have 1', 'err: intrinsic gas too low: have 1, want 2', 'different'],
    [-32003, `${funds}: have 0 want 5`, ofGeth, 'known'],
    [-32003, `${funds}: have 1 want 5`, ofGeth, 'different'],
  ] as const) {
    const verdict = judge(
      { method: 'eth_call', params: [{}, 'latest'] },
      { error: { code, message: theirs } },
      { error: { code: -32000, message: ours } },
    )
    assert.equal(verdict.kind, kind, theirs)
  }
})

test("judge accepts no such difference from a result in geth's form", () => {
  for (const [call, theirs, ours] of [
    [traced('erc7562Tracer'), { usedOpcodes: { '0x54': 2 } }, { usedOpcodes: { '0x54': 1 } }],
    [traced('callTracer'), { error: 'write protection' }, { error: 'invalid jump destination' }],
    [traced(), creation(32_000), creation(32_002)],
  ] as const)
    assert.equal(judge(call, { result: theirs }, { result: ours }).kind, 'different')
})
