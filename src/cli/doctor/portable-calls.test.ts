import assert from 'node:assert/strict'
import test from 'node:test'
import type { CallProfile } from '#ethereum/chain/call-profile.ts'
import { describeProbe } from './portable-calls.ts'

const profile = {
  block: { number: 7 },
  environment: { NUMBER: '0x7' },
  hasEstimates: true,
  unconfirmed: ['CLZ', '0x100', 'value'],
} as unknown as CallProfile

test('describeProbe spends two sentences on a fork that has not happened', () => {
  assert.equal(
    describeProbe(profile, { isTrusted: true, isEnabled: false }),
    "the probe of the node's EVM succeeds. After an unknown fork, replicas serve most of eth_call and eth_estimateGas if --portable-calls is on",
  )
})

test('describeProbe names what this node keeps if the rules are not trusted', () => {
  const text = describeProbe(profile, { isTrusted: false, isEnabled: true })
  assert.match(text, /The node keeps calls that run CLZ; use the precompiles 0x100; move value\. /)
  assert.ok(text.length < 280, text)
})
