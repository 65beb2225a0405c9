import assert from 'node:assert/strict'
import test from 'node:test'
import { needs, testData } from '#test/support/prerequisites.ts'
import { runBlocks } from '#test/conformance/runner/blocks.ts'
import { blockFiles } from '#test/conformance/runner/recorded-block.ts'

test(
  'executing recorded mainnet blocks from Frontier to Osaka reproduces their headers',
  needs('mainnet-blocks'),
  () => {
    const dir = testData('mainnet-blocks')
    const { passed } = runBlocks({ dir, files: blockFiles(dir) }, (file, verdict) =>
      assert.deepEqual({ file, ...verdict }, { file, kind: 'passed' }),
    )
    assert.ok(passed >= 56)
  },
)
