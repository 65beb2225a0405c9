import assert from 'node:assert/strict'
import test from 'node:test'
import { hashOf } from '#cluster/feed/fork-choice/testing/history.ts'
import { type RpcContext, findNumber, ForwardRequired } from './rpc-context.ts'

/** Resolves `finalized` on a replica whose oldest block is 10. */
function finalizedIn(finalized: number): number | undefined {
  const block = (number: number) => ({ number, hash: hashOf(`${number}`) })
  const head = { position: 1, head: block(12), safe: block(finalized), finalized: block(finalized) }
  return findNumber({ head, storeView: { chainFrom: 10 } } as RpcContext, {
    kind: 'tag',
    tag: 'finalized',
  })
}

test('findNumber resolves finalized to the oldest stored block of a replica that started mid-chain', () => {
  assert.equal(finalizedIn(10), 10)
})

test('findNumber forwards a finalized block below the oldest stored one, and treats block 0 as no finality', () => {
  assert.throws(() => finalizedIn(9), ForwardRequired)
  assert.throws(() => finalizedIn(0), /finalized block not found/)
})
