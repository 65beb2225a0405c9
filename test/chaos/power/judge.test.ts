import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  CHECKPOINT_AGE_MS,
  findLosses,
  findRepeatedWork,
  findStepsBack,
  STATE_COPIED,
  TAGS,
  TRIE_BUILT,
} from './judge.ts'

test('findStepsBack compares a read with those of any gateway that ended before it', () => {
  for (const tag of TAGS) {
    const first = { gateway: 'node1', tag, sentMs: 0, doneMs: 10, number: 9 }
    const second = { gateway: 'node2', tag, sentMs: 11, doneMs: 20, number: 8 }
    assert.match(findStepsBack([first, second]).join(), new RegExp(`^${tag} fell from 9 to 8 at node2`))
    assert.deepEqual(findStepsBack([first, { ...second, sentMs: 5 }]), [])
    assert.deepEqual(findStepsBack([first, { ...second, number: 9 }]), [])
  }
})

test('findRepeatedWork excuses only a trie that was completed just before the cut', () => {
  const count = (message: string, ...times: number[]): number =>
    findRepeatedWork(
      times.map((atMs) => ({ atMs, member: 'node1-replica', message })),
      0,
    ).length
  assert.equal(count(STATE_COPIED, -1, 1), 1)
  assert.equal(count(STATE_COPIED, -1), 0)
  assert.equal(count(STATE_COPIED, 1), 0)
  assert.equal(count(TRIE_BUILT, -1, 1), 0)
  assert.equal(count(TRIE_BUILT, -CHECKPOINT_AGE_MS - 1, 1), 1)
})

test('findLosses reports a store that is new or missing, and a shorter history', () => {
  const before = { storesCreatedMs: { a: 1, b: 1 }, historyFrom: { node1: 4 } }
  assert.deepEqual(findLosses(before, before), [])
  assert.deepEqual(findLosses(before, { storesCreatedMs: { a: 2 }, historyFrom: { node1: 5 } }), [
    'a was discarded',
    'b was discarded',
    'the state history on node1 starts at 5 instead of 4',
  ])
})
