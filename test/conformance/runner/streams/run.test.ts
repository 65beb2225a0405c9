import assert from 'node:assert/strict'
import { test } from 'node:test'
import { difference } from './run.ts'
import type { Message } from './scenario.ts'

const notification = (subscription: string, result: number): Message => [
  'a',
  { params: { subscription, result } },
]
const response = (id: number): Message => ['a', { id }]

test('message order matters within a subscription and among responses, but not between them', () => {
  const wanted = [
    notification('$1', 1),
    notification('$2', 2),
    response(1),
    notification('$1', 3),
    response(2),
  ]
  assert.equal(
    difference(wanted, [
      response(1),
      response(2),
      notification('$2', 2),
      notification('$1', 1),
      notification('$1', 3),
    ]),
    undefined,
  )
  assert.match(difference(wanted, wanted.toReversed()) ?? '', /^notifications of \$1 on a/)
  assert.match(difference(wanted, wanted.slice(0, -1)) ?? '', /^answers on a/)
  assert.match(difference([], [notification('$1', 1)]) ?? '', /wanted nothing/)
})
