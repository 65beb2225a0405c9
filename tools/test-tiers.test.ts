import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import test from 'node:test'
import { filesOf, processGroups } from './test-tiers.ts'

test('every test file in the repository runs exactly once across the tiers', () => {
  const tiers = ['unit', 'smoke', 'e2e', 'conformance'] as const
  const scheduled = tiers.flatMap((tier) => processGroups(filesOf(tier)).flat())
  const all = globSync('**/*.test.{ts,js,mjs}', { exclude: ['**/node_modules/**', 'crates/**'] })
  assert.deepEqual(scheduled.sort(), all.sort())
})

test('no unit test depends on a peer, on outside data or on privileges', () => {
  const skipsWithout = /^import .*\/support\/(needs|small-disk)\.ts'|^import .*\bFULL_SIZE_ONLY\b/m
  assert.deepEqual(
    filesOf('unit').filter((file) => skipsWithout.test(readFileSync(file, 'utf8'))),
    [],
  )
})
