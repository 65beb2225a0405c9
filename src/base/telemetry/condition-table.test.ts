import assert from 'node:assert/strict'
import test from 'node:test'
import {
  type ConditionCode,
  conditionBits,
  CONDITIONS,
  conditionsIn,
  notReadyReason,
} from './condition-table.ts'

test('notReadyReason lists the blocking conditions first, then those that may be their cause', () => {
  const text = notReadyReason(['feed/unreachable', 'replica/catching-up', 'replica/catching-up']) ?? ''
  assert.deepEqual(text.match(/\([a-z/-]+\)/g), ['(replica/catching-up)', '(feed/unreachable)'])
})

test('notReadyReason is undefined under a non-blocking condition', () => {
  assert.equal(notReadyReason(['feed/unreachable']), undefined)
})

test('every condition that threads may share has a bit of its own in a 64-bit word', () => {
  for (const code of Object.keys(CONDITIONS) as ConditionCode[])
    if (code.startsWith('gateway/')) assert.throws(() => conditionBits([code]))
    else assert.deepEqual(conditionsIn(BigInt.asIntN(64, conditionBits([code]))), [code])
})

test('a replica whose data may be wrong is not ready, but its masters are', () => {
  for (const code of [
    'trie/mismatch',
    'replica/wrong-state',
    'replica/no-join-point',
    'feed/masters-differ',
  ] as const)
    assert.notEqual(notReadyReason([code]), undefined, code)
  assert.equal(notReadyReason(['feed/masters-differ'], 'master'), undefined)
})
