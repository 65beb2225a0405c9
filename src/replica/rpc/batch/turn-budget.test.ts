import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { TurnBudget } from './turn-budget.ts'

/** Creates a budget whose batches take `batchMs` each, and whose turns the test ends. */
function rig(batchMs = 1) {
  let nowMs = 0
  const scheduled: (() => void)[] = []
  const clock = { nowMs: () => nowMs }
  const budget = new TurnBudget({ clock, nextTurn: (run) => scheduled.push(run) })
  const started: number[] = []

  return {
    budget,
    started,
    submit(callerKey: number, count: number, signal = new AbortController().signal) {
      const start = (): void => {
        nowMs += batchMs
        started.push(callerKey)
      }
      return Array.from({ length: count }, () => budget.run({ callerKey, signal }, start))
    },
    /** Starts the next turn after `otherWorkMs`, and returns the callers of the batches that it has started. */
    async nextTurn(otherWorkMs = 0): Promise<number[]> {
      nowMs += otherWorkMs
      started.length = 0
      for (const run of scheduled.splice(0)) run()
      await setImmediate()
      return started
    },
  }
}

test('TurnBudget starts batches at once for 4 ms, and then lets callers take turns', async () => {
  const { submit, started, nextTurn } = rig()
  submit(1, 9)
  submit(2, 2)

  assert.deepEqual(started, [1, 1, 1, 1])
  assert.deepEqual(await nextTurn(), [1, 2, 1, 2])
  assert.deepEqual(await nextTurn(), [1, 1, 1])
})

test('TurnBudget does not count brief batches', () => {
  const { submit, started } = rig(0.1)
  submit(1, 100)

  assert.equal(started.length, 100)
})

test('TurnBudget does not carry spent time into the next turn', async () => {
  const { submit, nextTurn } = rig()

  for (let turn = 0; turn < 5; turn++) {
    assert.deepEqual(submit(1, 3), [undefined, undefined, undefined])
    await nextTurn()
  }
})

test('TurnBudget gives waiting batches a third of the time of other work, up to a limit', async () => {
  const { submit, nextTurn } = rig()
  submit(1, 100)

  assert.equal((await nextTurn(30)).length, 10)
  assert.equal((await nextTurn(3_000)).length, 16)
})

test('TurnBudget drops an aborted batch, and goes on after one that throws', async () => {
  const { budget, submit, nextTurn } = rig()
  const caller = new AbortController()
  submit(1, 4)
  const [aborted] = submit(2, 1, caller.signal)
  const failed = budget.run({ signal: new AbortController().signal }, () => assert.fail('broken'))
  submit(3, 1)
  caller.abort(new Error('gone'))
  const rejections = [assert.rejects(Promise.resolve(aborted), /gone/), assert.rejects(failed, /broken/)]

  assert.deepEqual(await nextTurn(), [3])
  await Promise.all(rejections)
})
