import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { checkHistory, type Operation } from './linearizability.ts'

function isLinearizableByBruteForce(rest: readonly Operation[], value: string): boolean {
  if (rest.every(({ returnedAt }) => returnedAt === undefined)) return true
  return rest.some(
    (first, i) =>
      rest.every(({ returnedAt = Infinity }) => returnedAt >= first.calledAt) &&
      (first.needs?.(value) ?? true) &&
      isLinearizableByBruteForce(rest.toSpliced(i, 1), first.makes?.(value) ?? value),
  )
}

test('checkHistory agrees with a brute-force search over all orders', async () => {
  const value = fc.constantFrom(undefined, undefined, '', 'a', 'b')
  const operation = fc.tuple(fc.nat(12), fc.option(fc.nat(5)), value, value).map(
    ([calledAt, takes, needed, made]): Operation => ({
      key: 'k',
      calledAt,
      returnedAt: takes === null ? undefined : calledAt + takes,
      ...(needed !== undefined && { needs: (found) => found === needed }),
      ...(made !== undefined && { makes: () => made }),
    }),
  )
  const seen = new Set<string>()
  await fc.assert(
    fc.property(fc.array(operation, { maxLength: 7 }), (history) => {
      const { kind } = checkHistory(history)
      seen.add(kind)
      assert.equal(kind, isLinearizableByBruteForce(history, '') ? 'linearizable' : 'violated')
    }),
    { numRuns: 3_000 },
  )
  assert.equal(seen.size, 2)
})
