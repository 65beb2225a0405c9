import assert from 'node:assert/strict'
import { basename } from 'node:path'
import test from 'node:test'
import { needs, testData } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { playScenario, scenarioFiles } from './runner/streams/run.ts'

test('a gateway plays the scenarios that were recorded from geth', {
  ...needs('geth', 'geth-streams'),
  ...FULL_SIZE_ONLY,
}, async (t) => {
  const dir = testData('geth-streams')
  const files = scenarioFiles(dir)
  assert.ok(files.length >= 31)
  for (const file of files)
    await t.test(basename(file, '.json'), async (t) => {
      const { kind, reason } = await playScenario(dir, file, 'gateway')
      if (kind === 'skipped') t.skip(reason)
      else assert.equal(kind, 'passed', reason ?? kind)
    })
})
