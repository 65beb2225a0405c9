import assert from 'node:assert/strict'
import test from 'node:test'
import type { Body, Message } from '#cluster/control/raft/messages.ts'
import { withoutSuperseded } from './superseded.ts'

const message = (to: number, body: Body, term = 1): Message => ({ from: 1, to, term, body })
const append = (count: number): Body => ({
  kind: 'append',
  previous: { index: 4, term: 1 },
  commit: 4,
  entries: Array.from({ length: count }, (_, i) => ({ index: 5 + i, term: 1, data: '' })),
})
const appended = (index: number): Body => ({ kind: 'appended', index })

test('withoutSuperseded drops an empty append that precedes another append to the same member', () => {
  const sent = [message(2, append(0)), message(3, append(0)), message(2, append(1)), message(2, append(0))]
  assert.deepEqual(withoutSuperseded(sent), sent.slice(1))
})

test('withoutSuperseded drops an acknowledgement that precedes an equal or higher one in the same term', () => {
  const sent = [message(2, appended(5)), message(2, appended(6)), message(2, appended(4))]
  sent.push(message(2, appended(7), 2))
  assert.deepEqual(withoutSuperseded(sent), sent.slice(1))
})
