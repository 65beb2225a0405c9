import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { countVotes, type Vote } from './quorum.ts'

const MEMBERS = ['a', 'b', 'c', 'd', 'e', 'f']
const CLAIMS = ['x', 'y', 'z']

/** Brute-force reference: a vote is open if some assignment of the missing votes decides it. */
function countByBruteForce(members: readonly string[], claims: ReadonlyMap<string, string>): Vote<string> {
  const cast = members.flatMap((member) => claims.get(member) ?? [])
  const winner = (votes: readonly string[]): string | undefined =>
    CLAIMS.find((claim) => votes.filter((vote) => vote === claim).length > members.length / 2)
  const claim = winner(cast)
  if (claim !== undefined) return { kind: 'decided', claim }
  const silent = members.length - cast.length
  const canWin = CLAIMS.some((one) => winner([...cast, ...Array<string>(silent).fill(one)]) !== undefined)
  return { kind: canWin ? 'open' : 'tied' }
}

const membersArbitrary = fc.subarray(MEMBERS)
const claimsArbitrary = fc
  .array(fc.tuple(fc.constantFrom(...MEMBERS), fc.constantFrom(...CLAIMS)), { maxLength: 8 })
  .map((pairs) => new Map(pairs))

test('countVotes matches a brute-force search over the missing votes', async () => {
  const seen = new Set<string>()
  await fc.assert(
    fc.property(membersArbitrary, claimsArbitrary, (members, claims) => {
      const vote = countVotes(new Set(members), claims)
      seen.add(vote.kind)
      assert.deepEqual(vote, countByBruteForce(members, claims))
    }),
    { numRuns: 2_000 },
  )
  assert.deepEqual([...seen].toSorted(), ['decided', 'open', 'tied'])
})

test('countVotes never changes a decision when missing votes arrive', async () => {
  await fc.assert(
    fc.property(membersArbitrary, claimsArbitrary, claimsArbitrary, (members, claims, later) => {
      const vote = countVotes(new Set(members), claims)
      if (vote.kind === 'decided')
        assert.deepEqual(countVotes(new Set(members), new Map([...later, ...claims])), vote)
    }),
    { numRuns: 2_000 },
  )
})

test('countVotes decides nothing with exactly half of the members, or with no members', () => {
  const half = new Map([
    ['a', 'x'],
    ['b', 'x'],
  ])
  assert.deepEqual(countVotes(new Set(['a', 'b', 'c', 'd']), half), { kind: 'open' })
  assert.deepEqual(countVotes(new Set(['a', 'b', 'c']), half), { kind: 'decided', claim: 'x' })
  assert.deepEqual(countVotes(new Set(), half), { kind: 'tied' })
})
