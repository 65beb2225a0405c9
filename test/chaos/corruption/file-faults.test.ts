import assert from 'node:assert/strict'
import test from 'node:test'
import { runFileFaults } from './file-faults.ts'
import { KINDS } from './kinds.ts'

test('after drawn damage to each kind of file, every read is right or an error', async () => {
  const { violations, verdict } = await runFileFaults({ from: 0, to: KINDS.length })
  assert.deepEqual(violations, [])
  assert.match(verdict, /\d\d with errors/)
})
