import assert from 'node:assert/strict'
import test from 'node:test'
import { createResponseRenderer } from './http.ts'

test('responses at the same block each report their own verified number', () => {
  const render = createResponseRenderer()
  const facts = {
    batch: false,
    jsons: ['1'],
    retry: false,
    block: { number: 7, hash: `0x${'ab'.repeat(32)}` },
  }
  const named = [5, 6, 4, undefined].map(
    (verifiedNumber) => render({ ...facts, verifiedNumber }).headers['x-verified-number'],
  )
  assert.deepEqual(named, ['5', '6', '4', undefined])
})
