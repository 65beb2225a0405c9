import assert from 'node:assert/strict'
import test from 'node:test'
import { needs, testData } from '#test/support/prerequisites.ts'
import { runBlocks } from '#test/conformance/runner/blocks.ts'
import { blockFiles } from '#test/conformance/runner/recorded-block.ts'

test('recorded OP Stack and Polygon blocks reproduce their headers', needs('other-chains'), () => {
  const dir = testData('other-chains')
  const { passed } = runBlocks({ dir, files: blockFiles(dir) }, (file, verdict) =>
    assert.notEqual(verdict.kind, 'failed', `${file}: ${JSON.stringify(verdict)}`),
  )
  assert.ok(passed >= 22)
})
