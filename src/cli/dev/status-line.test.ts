import assert from 'node:assert/strict'
import test from 'node:test'
import { overwriteLine } from './status-line.ts'

test('overwriteLine clips the line to one terminal row and returns the cursor to the first column', () => {
  assert.equal(overwriteLine('head 1000  r1 at head', 12), '\r\u001b[2Khead 1000  \r')
  assert.equal(overwriteLine('head 1', 80), '\r\u001b[2Khead 1\r')
})
