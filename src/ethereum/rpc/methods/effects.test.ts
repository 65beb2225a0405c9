import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import { effectsOf, grants, hasEffect, principalOf, restricts, ruleNameOf, SUBSCRIPTIONS } from './effects.ts'
import { type Method, METHODS } from './method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'

const NAMES = [...Object.keys(METHODS), ...PASS_THROUGH.keys(), ...SUBSCRIPTIONS.keys()]

test('each effect is named after a principal method of the tables', () => {
  for (const effect of NAMES.flatMap(effectsOf))
    assert.ok(NAMES.includes(effect) && principalOf(effect) === effect, effect)
})

test('a method whose name suggests an effect has it', () => {
  for (const [pattern, effect] of [
    [/_send\w*RawTransaction/, 'eth_sendRawTransaction'],
    [/logs|_newFilter/i, 'eth_getLogs'],
    [/_(trace)?call|_simulate|Bundle/i, 'eth_call'],
    [/^(debug_trace|trace_)call/i, 'debug_traceCall'],
    [/^debug_trace(?!Call)|^trace_(?!call|raw|sim)/, 'debug_traceTransaction'],
    [/Receipts/, 'eth_getBlockReceipts'],
    [/Proof/, 'eth_getProof'],
    [/_get(Raw)?Header/, 'eth_getHeaderByNumber'],
  ] as const)
    for (const name of NAMES.filter((each) => pattern.test(each))) assert.ok(hasEffect(name, effect), name)
  for (const name of NAMES) {
    const byNumber = name.replace('Hash', 'Number')
    if (NAMES.includes(byNumber))
      assert.deepEqual(effectsOf(name).slice(-1), effectsOf(byNumber).slice(-1), name)
  }
})

test('a method without a workload does not compile', () => {
  const { workload, ...row } = METHODS.eth_call
  // @ts-expect-error the row is not classified
  const unclassified: Method = row
  assert.notEqual(unclassified.workload, workload)
})

test('a denial covers what can replace a method, and a permission only its variants', () => {
  for (const [pattern, name, isDenied, isAllowed] of [
    ['eth_sendRawTransaction', 'eth_sendRawTransactionSync', true, true],
    ['drover_sendPrivateRawTransaction', 'eth_sendRawTransaction', true, false],
    ['eth_sendRawTransaction', 'eth_sendBundle', true, false],
    ['eth_sendTransaction', 'eth_sendRawTransaction', false, false],
    ['eth_call', 'eth_simulateV1', true, false],
    ['eth_simulateV1', 'eth_call', false, false],
    ['eth_*', 'drover_getLogs', true, true],
    ['drover_getStateChanges', 'eth_subscribe:stateChanges', true, true],
    ['eth_subscribe:stateChanges', 'drover_getStateChanges', true, false],
    ['eth_getStorageAt', 'eth_subscribe:stateChanges', true, false],
    ['eth_getBalance', 'drover_getStateChanges', true, false],
    ['eth_*', 'debug_getRawBlock', true, false],
    ['drover_*', 'eth_getLogs', false, false],
    ['debug_*', 'trace_block', false, false],
    ['debug_trace*', 'trace_block', true, true],
    ['eth_subscribe', 'eth_subscribe:logs', true, true],
    ['eth_subscribe', 'eth_getLogs', false, false],
    ['eth_getLogs', 'eth_subscribe:newHeads', false, false],
  ] as const)
    assert.deepEqual(
      [restricts(pattern, name), grants(pattern, name)],
      [isDenied, isAllowed],
      `${pattern} ${name}`,
    )
  assert.equal(ruleNameOf({ method: 'eth_any_subscribe', params: ['logs'] }), 'eth_subscribe:logs')
})

test('no method costs less than one that it can replace, unless the operator names it', () => {
  const usual = parseCosts([])
  for (const priced of NAMES) {
    const costs = parseCosts([`${priced}=9999`])
    for (const name of NAMES) {
      assert.equal(costs.get(name), hasEffect(name, priced) ? 9_999 : usual.get(name), `${priced} ${name}`)
      if (effectsOf(name).includes(priced)) assert.ok(Number(usual.get(name)) >= Number(usual.get(priced)))
    }
  }
  const costs = parseCosts(['eth_newFilter=1', 'eth_getLogs=3'])
  assert.deepEqual([costs.get('eth_newFilter'), costs.get('drover_getLogs')], [1, 3])
  assert.equal(usual.get('drover_getStateChanges'), usual.get('drover_getLogs'))
  assert.equal(usual.get('eth_subscribe:stateChanges'), usual.get('eth_subscribe:logs'))
})
