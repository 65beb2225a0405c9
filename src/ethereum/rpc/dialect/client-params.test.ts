import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { toClientParams } from './client-params.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import { isValidCall } from '#ethereum/rpc/methods/check-params.ts'

test('trace_* takes a block as a JSON number, and a node gets it as a quantity', () => {
  const calls = (block: unknown): [string, unknown[]][] => [
    ['trace_block', [block]],
    ['trace_replayBlockTransactions', [block, ['trace']]],
    ['trace_call', [{}, ['trace'], block]],
    ['trace_callMany', [[], block]],
    ['trace_filter', [{ fromBlock: block, toBlock: block }]],
  ]
  assert.deepEqual(
    calls(21).map((call) => [call[0], toClientParams(...call)]),
    calls('0x15'),
  )
  for (const block of [21, -1, 1.5])
    for (const call of calls(block)) assert.equal(isValidCall(...call), block === 21, `${call[0]} ${block}`)
})

test('toClientParams keeps the meaning of overrides that spell an address or a slot in several ways', async () => {
  const mapOf = <T>(bytes: number, values: fc.Arbitrary<T>) => {
    const keys = ['0x', '0X'].flatMap((prefix) => ['ab', 'AB'].map((byte) => prefix + byte.repeat(bytes)))
    return fc.array(fc.tuple(fc.constantFrom(...keys), values)).map((entries) => Object.fromEntries(entries))
  }
  const words = fc.nat(9).map((digit) => `0x${String(digit).repeat(64)}`)
  const overrides = mapOf(20, fc.record({ stateDiff: mapOf(32, words) }))

  await fc.assert(
    fc.property(overrides, (given) => {
      const [, , sent] = toClientParams('eth_call', [{}, 'latest', given]) as unknown[]
      assert.deepEqual(stateOverrides(sent, 2), stateOverrides(given, 2))
    }),
  )
})

test("toClientParams keeps a call's type only if Ethereum does not have it", () => {
  const isKept = (type: unknown): boolean => {
    const [call] = toClientParams('eth_estimateGas', [{ type }]) as [object]
    return 'type' in call
  }
  const types = ['0x0', '0x02', '0x4', '0x5', '0x79', '0x7E', '0x80', 'eip1559', 2, null]
  assert.deepEqual(types.filter(isKept), ['0x5', '0x79', '0x7E'])
})

test('toClientParams gives a simulated withdrawal all its fields, under their exact names', () => {
  const simulation = (...withdrawals: unknown[]) => [
    { blockStateCalls: [{ blockOverrides: { withdrawals } }] },
  ]
  const zero = { index: '0x0', validatorIndex: '0x0', address: `0x${'00'.repeat(20)}`, amount: '0x0' }
  assert.deepEqual(
    toClientParams('eth_simulateV1', simulation({}, { Amount: '0X7', index: null }, null)),
    simulation(zero, { ...zero, amount: '0x7' }, null),
  )
})
