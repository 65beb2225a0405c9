import assert from 'node:assert/strict'
import test from 'node:test'
import { paramsErrorOf } from './check-params.ts'

test('a simulation that only a node can run keeps its limits', () => {
  const large = { blockOverrides: { time: '0xffffffffffffffff' } }
  const errorOf = (calls: number, at: unknown) =>
    paramsErrorOf('eth_simulateV1', [{ blockStateCalls: [large, { calls: Array(calls).fill({}) }] }, at])
      ?.code
  assert.deepEqual(
    [errorOf(1, 'latest'), errorOf(1, 'zz'), errorOf(5_001, 'latest')],
    [undefined, -32_602, -38_026],
  )
})
