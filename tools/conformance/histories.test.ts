import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { needs, SHARED } from '#test/support/needs.ts'
import { judgeHistories } from './histories.ts'

test("the checker of linearizability gives each of porcupine's verdicts", needs('shared'), () => {
  const verdicts = [...judgeHistories(join(SHARED, 'conformance', 'porcupine'))]
  assert.ok(verdicts.length >= 72)
  assert.deepEqual(
    verdicts.filter(([, { kind }]) => kind !== 'passed'),
    [],
  )
})
