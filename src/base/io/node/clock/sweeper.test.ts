import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { createSweeper } from './sweeper.ts'

/** Runs a sweep and returns the number of connections that each time slice closed. */
function slicesOf(t: TestContext, connections: number): number[] {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const slices = [0]
  createSweeper(Array(connections).keys(), () => {
    nowMs++
    slices.push((slices.pop() as number) + 1)
  })()
  while (slices.at(-1) !== 0) {
    slices.push(0)
    t.mock.timers.tick(2)
  }
  return slices.slice(0, -1)
}

test('the sweeper closes 2,000 simultaneous timeouts one per time slice', (t) => {
  assert.deepEqual(slicesOf(t, 2_000), Array(2_000).fill(1))
})

test('the sweeper needs no more time slices for ten times as many connections', (t) => {
  assert.deepEqual(slicesOf(t, 20_000), Array(2_000).fill(10))
})
