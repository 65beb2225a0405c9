import assert from 'node:assert/strict'
import test from 'node:test'
import { anySignal } from './abort.ts'

test('anySignal aborts with the reason of the first signal that aborts', () => {
  const a = new AbortController()
  const b = new AbortController()
  const both = anySignal(a.signal, b.signal)
  assert.equal(both.aborted, false)
  b.abort('b')
  assert.deepEqual([both.aborted, both.reason], [true, 'b'])
  a.abort('a')
  assert.equal(both.reason, 'b')
})

test('anySignal is aborted immediately if an input is already aborted', () => {
  const aborted = AbortSignal.abort('before')
  const both = anySignal(new AbortController().signal, aborted)
  assert.deepEqual([both.aborted, both.reason], [true, 'before'])
})
