import assert from 'node:assert/strict'
import test from 'node:test'
import { whyAway } from './condition-table.ts'

test('a member that is away also names the conditions that may be the cause', () => {
  const text = whyAway(['feed/away', 'replica/catching-up', 'replica/catching-up']) ?? ''
  assert.deepEqual(text.match(/\([a-z/-]+\)/g), ['(replica/catching-up)', '(feed/away)'])
})

test('a condition under which a member still serves does not make it away', () => {
  assert.equal(whyAway(['feed/away']), undefined)
})
