import assert from 'node:assert/strict'
import { text as textOf } from 'node:stream/consumers'
import { test } from 'node:test'
import type { TestEvent } from 'node:test/reporters'
import report from './test-reporter.ts'

test('the end of a report names each failed test, with the causes of its error', async () => {
  const cause = new Error('the log of a process', { cause: new Error('5 is not 7') })
  const details = { duration_ms: 1, error: new Error('the test failed', { cause }) }
  async function* events(): AsyncGenerator<TestEvent> {
    const data = { name: 'sums', file: 'a.ts', line: 3, nesting: 0, testNumber: 1, details }
    yield { type: 'test:fail', data } as TestEvent
    yield { type: 'test:plan', data: { nesting: 0, count: 1 } }
  }
  const text = await textOf(report(events()))
  const end = text.slice(text.indexOf('# FAILED'))
  assert.match(end, /^# FAILED sums \(a\.ts:3\)\n# {3}Error: the log of a process\n/)
  assert.match(end, /# {3}because of Error: 5 is not 7\n(# {3}.*\n)*1\.\.1\n$/)
})
