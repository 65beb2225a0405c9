import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toClientParams } from './client-params.ts'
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
