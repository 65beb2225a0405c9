import assert from 'node:assert/strict'
import test from 'node:test'
import { openScope } from './scope.ts'

test('Scope.close aborts the tasks, runs the cleanups in reverse order, and waits for both', async () => {
  const scope = openScope('a')
  const order: string[] = []
  scope.spawn('task', async (signal) => {
    await new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve()))
    order.push('task')
  })
  scope.defer(() => void order.push('first'))
  scope.defer(() => void order.push('second'))
  await Promise.resolve()
  await scope.close()
  assert.deepEqual(order.toSorted(), ['first', 'second', 'task'])
  assert.ok(order.indexOf('second') < order.indexOf('first'))
})

test('Scope.defer runs a cleanup immediately during or after close', async () => {
  const scope = openScope('a')
  const cleaned: string[] = []
  const interrupted = (async () => {
    await Promise.resolve()
    scope.defer(() => void cleaned.push('while closing'))
  })()
  await scope.close()
  await interrupted
  scope.defer(() => void cleaned.push('closed'))
  await Promise.resolve()
  await Promise.resolve()
  assert.deepEqual(cleaned, ['while closing', 'closed'])
})

test('the first failure in a Scope aborts the other tasks and rejects close', async () => {
  const scope = openScope('a')
  scope.spawn('fails', () => Promise.reject(new Error('the first')))
  scope.spawn(
    'waits',
    (signal) => new Promise((resolve) => signal.addEventListener('abort', () => resolve())),
  )
  await assert.rejects(scope.failed, /the first/)
  await assert.rejects(scope.close(), /the first/)
  assert.equal(scope.failedTask(), 'fails')
})
