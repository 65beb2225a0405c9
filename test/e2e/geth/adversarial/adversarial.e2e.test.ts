/** Runs `node tools/adversarial.ts`, briefly unless the size is full. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import type { ClaimTally } from './claim-sources.ts'
import { runAdversarial } from './run.ts'

for (const { fork, blocks } of [
  { fork: 'osaka', blocks: sized(80, 1_000) },
  { fork: 'amsterdam', blocks: sized(50, 1_000) },
] as const)
  test(`${fork}: roots, requests hash, proofs and changes match geth’s for blocks with random mixtures of all vectors`, {
    ...needs('geth'),
    timeout: scaled(sized(300_000, 1_200_000)),
  }, async () => {
    const { vectors, requests, failedTransactions, sources, claims } = await runAdversarial({
      blocks,
      seed: 1,
      fork,
    })
    assert.ok(
      vectors.size > 40 && requests > 5 && failedTransactions > 5,
      `${vectors.size} vectors, ${requests} requests`,
    )
    assert.deepEqual(sources.get('hints'), { runs: blocks, plain: blocks, hashed: 0 })
    assert.ok(sources.get('hints without a tracer')?.hashed, 'the peer completes the hints')
    assert.equal(claims.size, fork === 'amsterdam' ? 2 : 0)
    assertClaims(claims, blocks)
    for (const liar of [
      'a proxy that alters trie nodes',
      'a proxy that alters code',
      'a peer that alters an item',
    ]) {
      const { runs = 0, plain = 0, hashed = 0 } = sources.get(liar) ?? {}
      assert.ok(plain + hashed < runs, `${liar} is refused`)
    }
  })

test('reth’s access lists and outcomes yield the changes of execution, for blocks with random mixtures of all vectors', {
  ...needs('geth', 'reth-binary'),
  timeout: scaled(sized(400_000, 2_400_000)),
}, async () => {
  const blocks = sized(50, 1_000)
  const { claims } = await runAdversarial({ blocks, seed: 1, fork: 'osaka', withReth: true })
  assert.equal(claims.size, 3)
  assertClaims(claims, blocks)
})

function assertClaims(claims: ReadonlyMap<string, ClaimTally>, blocks: number): void {
  for (const [name, { proven, refusedLies }] of claims) {
    assert.equal(proven, blocks, name)
    assert.ok(refusedLies > blocks / 2, `${name}: ${refusedLies} lies were refused`)
  }
}
