import assert from 'node:assert/strict'
import { test } from 'node:test'
import { difference } from './run.ts'
import type { Message } from './scenario.ts'

const told = (subscription: string, result: number): Message => ['a', { params: { subscription, result } }]
const answer = (id: number): Message => ['a', { id }]

test('message order matters within a subscription and among responses, but not between them', () => {
  const wanted = [told('$1', 1), told('$2', 2), answer(1), told('$1', 3), answer(2)]
  assert.equal(
    difference(wanted, [answer(1), answer(2), told('$2', 2), told('$1', 1), told('$1', 3)]),
    undefined,
  )
  assert.match(difference(wanted, wanted.toReversed()) ?? '', /^notifications of \$1 on a/)
  assert.match(difference(wanted, wanted.slice(0, -1)) ?? '', /^answers on a/)
  assert.match(difference([], [told('$1', 1)]) ?? '', /wanted nothing/)
})
