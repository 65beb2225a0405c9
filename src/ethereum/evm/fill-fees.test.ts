import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { fillFees } from './fill-fees.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { createWorld } from './testing/world.ts'

const GWEI = 1_000_000_000n
const { header, rules } = createWorld({})
const filled = (call: CallInput) => fillFees(call, { header, rules, suggestedTip: () => 5n })

test('fillFees defaults to a fee cap that allows the base fee to double', () => {
  assert.equal(header.baseFeePerGas, GWEI)
  assert.deepEqual(filled({}), { maxPriorityFeePerGas: 5n, maxFeePerGas: 2n * GWEI + 5n })
  assert.deepEqual(filled({ maxPriorityFeePerGas: 7n }), {
    maxPriorityFeePerGas: 7n,
    maxFeePerGas: 2n * GWEI + 7n,
  })
  assert.deepEqual(filled({ gasPrice: 9n }), { gasPrice: 9n })
})

test('fillFees rejects conflicting fees with geth’s messages', () => {
  const cases: [CallInput, string][] = [
    [
      { gasPrice: 1n, maxFeePerGas: 1n },
      'both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified',
    ],
    [{ gasPrice: 1n, authorizationList: [] }, 'both gasPrice and authorizationList specified'],
    [{ gasPrice: 0n }, 'gasPrice must be non-zero after london fork'],
    [{ maxFeePerGas: 0n, maxPriorityFeePerGas: 0n }, 'maxFeePerGas must be non-zero'],
    [{ maxFeePerGas: 1n }, 'maxFeePerGas (0x1) < maxPriorityFeePerGas (0x5)'],
    [{ maxFeePerBlobGas: 0n }, 'maxFeePerBlobGas, if specified, must be non-zero'],
  ]
  for (const [call, reason] of cases) {
    const outcome = filled(call)
    assert.equal('kind' in outcome ? outcome.reason : outcome, reason)
  }
})
