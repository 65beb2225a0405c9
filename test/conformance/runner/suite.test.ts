import assert from 'node:assert/strict'
import test from 'node:test'
import { parseRecording } from './suite.ts'

test('parseRecording pairs requests with their responses', () => {
  const { specOnly, exchanges } = parseRecording(
    '// about it\n\n>> {"id":1}\n  << {"a":1}  \r\n>>{"id":2}\n// later\n',
  )
  assert.equal(specOnly, false)
  assert.deepEqual(exchanges, [
    { request: '{"id":1}', response: '{"a":1}' },
    { request: '{"id":2}', response: undefined },
  ])
})

test('only a comment before the first request can mark a file as shape-only', () => {
  assert.equal(parseRecording('// what\n// speconly: shape\n>> {}\n<< {}').specOnly, true)
  assert.equal(parseRecording('>> {}\n<< {}\n// speconly: too late').specOnly, false)
  assert.equal(parseRecording('// not speconly:\n>> {}\n<< {}').specOnly, false)
})

test('parseRecording reports the number of an invalid line', () => {
  assert.throws(() => parseRecording('>> {}\n<< {}\n<< {}'), /line 3/)
  assert.throws(() => parseRecording('<< {}'), /line 1/)
  assert.throws(() => parseRecording('{}'), /line 1/)
})
