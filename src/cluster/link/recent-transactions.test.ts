import assert from 'node:assert/strict'
import test from 'node:test'
import { RecentTransactions } from './recent-transactions.ts'

/** Adds 1,000 transactions to a buffer of 10, and returns how many of the newest it has kept. */
function countKept(countMax: number, wantedFrom: number): number {
  const isWanted = ({ json }: { json?: string }): boolean => Number(json) >= wantedFrom
  const recent = new RecentTransactions(10, { countMax, isWanted })
  for (let i = 0; i < 1_000; i++) recent.add({ json: `${i}` })

  const kept = recent.from(0)
  assert.ok(kept.every(({ json }, i) => Number(json) === recent.start + i))
  return kept.length
}

test('RecentTransactions keeps older transactions only while they are wanted, and within its bound', () => {
  assert.equal(countKept(5_000, 0), 1_000)
  assert.equal(countKept(5_000, 700), 300)
  for (const [countMax, wantedFrom, least] of [
    [100, 0, 100],
    [5_000, Infinity, 10],
    [1, 0, 10],
  ] as const) {
    const count = countKept(countMax, wantedFrom)
    assert.ok(count >= least && count <= least + 10, `${count}`)
  }
})
