/** Serves blocks that were recorded from real nodes as blocks without rules, and compares the responses. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { brotliDecompressSync } from 'node:zlib'
import { needs, type Suite, testData } from '#test/support/prerequisites.ts'
import { assertServed, type ClientBlock } from '#test/support/without-rules.ts'

function read<T>(suite: Suite, file: string): T {
  return JSON.parse(brotliDecompressSync(readFileSync(join(testData(suite), file))).toString())
}

test(
  'a replica without rules responds as bor did for each block of its devnet',
  needs('bor-devnet'),
  async () => {
    const blocks = Object.values(read<ClientBlock[]>('bor-devnet', 'blocks.json.br'))
    assert.equal(blocks.length, 62)
    for (const block of blocks) await assertServed(block)
  },
)

for (const file of ['op/devnet-901-12.json.br', 'polygon/50000000.json.br'])
  test(
    `a replica without rules responds as the node did for ${file}, from JSON alone`,
    needs('other-chains'),
    () => assertServed(read('other-chains', file)),
  )
