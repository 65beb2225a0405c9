import assert from 'node:assert/strict'
import test from 'node:test'
import { ERASE_LINE } from '#service/runtime/output/terminal.ts'
import { createSteps } from './start-progress.ts'

function open(isTTY: boolean) {
  const writes: string[] = []
  const out = { isTTY, columns: 80, write: (text: string) => writes.push(text) }
  return { writes, step: createSteps(out as unknown as NodeJS.WriteStream) }
}

test('createSteps prints one plain line for each finished step into a pipe', async () => {
  const { writes, step } = open(false)
  await step('anvil', [Promise.resolve(31_337)], ([id]) => `chain ${id}`)
  await step('masters', [Promise.resolve(), Promise.resolve()])
  await assert.rejects(step('replicas', [Promise.reject(new Error('exited'))]), /exited/)
  assert.deepEqual(writes, ['  ✓ anvil          chain 31337\n', '  ✓ masters        2 of 2\n'])
})

test('createSteps counts the finished tasks on a terminal, and erases a step that fails', async (t) => {
  t.mock.property(process, 'env', {})
  t.mock.timers.enable({ apis: ['setInterval'] })
  const { writes, step } = open(true)
  const first = Promise.resolve()
  const second = Promise.withResolvers<void>()
  const shown = step('replicas', [first, second.promise])
  await first
  t.mock.timers.tick(100)
  assert.equal(writes.at(-1), `${ERASE_LINE}  ⠙ replicas       1 of 2\r`)
  second.reject(new Error('exited'))
  await assert.rejects(shown)
  t.mock.timers.tick(100)
  assert.equal(writes.at(-1), ERASE_LINE)
})
