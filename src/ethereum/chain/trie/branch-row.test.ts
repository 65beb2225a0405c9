import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { BranchRow, encodeBranch, rlpInRow } from './branch-row.ts'
import { branchRlp, emptyBranch } from './reference.ts'

const bytesOf = (minLength: number, maxLength: number) => fc.uint8Array({ minLength, maxLength, size: 'max' })
/** A hash, or the RLP of a node that is shorter. */
const embedding = fc.oneof(
  bytesOf(32, 32),
  bytesOf(2, 30).map((payload) => Uint8Array.of(0xc0 + payload.length, ...payload)),
)
const reference = fc
  .tuple(fc.boolean(), embedding, bytesOf(0, 63))
  .map(([isLeaf, node, rest]) =>
    Uint8Array.of((isLeaf ? 0x80 : 0) | node.length, rest.length, ...node, ...rest),
  )
const change = fc.tuple(fc.nat(15), fc.option(reference, { nil: undefined, freq: 3 }))

test('a BranchRow updated in place equals a freshly encoded row', async () => {
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 60, size: 'max' }), (changes) => {
      const branch = emptyBranch()
      const row = new BranchRow().load(encodeBranch(branch))
      for (const [nibble, child] of changes) {
        row.set(nibble, child)
        branch[nibble] = child
        assert.deepEqual(row.bytes(), encodeBranch(branch))
        assert.deepEqual(row.rlp(), branchRlp(branch))
        assert.deepEqual(rlpInRow(row.bytes()), branchRlp(branch))
        assert.deepEqual(row.toBranch(), branch)
        assert.equal(row.hasSeveralChildren(), branch.filter(Boolean).length > 1)
      }
    }),
  )
})
