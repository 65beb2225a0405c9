import assert from 'node:assert/strict'
import test from 'node:test'
import { hashOf } from '#feed/fork-choice/testing/history.ts'
import { type AnswerContext, findNumber, ForwardWanted } from './answer-context.ts'

/** A replica whose blocks begin with 10. */
function finalizedIn(finalized: number): number | undefined {
  const block = (number: number) => ({ number, hash: hashOf(`${number}`) })
  const head = { position: 1, head: block(12), safe: block(finalized), finalized: block(finalized) }
  return findNumber({ head, snapshot: { chainFrom: 10 } } as AnswerContext, {
    kind: 'tag',
    tag: 'finalized',
  })
}

test('the first block of a replica that begins in the middle of a chain can be the finalized one', () => {
  assert.equal(finalizedIn(10), 10)
})

test('a finalized block below the first one is left to a master, and no block is final at block 0', () => {
  assert.throws(() => finalizedIn(9), ForwardWanted)
  assert.throws(() => finalizedIn(0), /finalized block not found/)
})
