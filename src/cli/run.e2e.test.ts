/** How `drover` reports a path that it cannot use. */
import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { DroverProcess } from '#test/support/drover-process.ts'

test('snapshot prune fails on a directory that does not exist, and does not create it', async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-prune-'))
  const path = join(scratch.path, 'unmounted')
  const { code, output } = await DroverProcess.run('snapshot', 'prune', '--snapshots', path)
  assert.match(output, /does not exist/)
  assert.deepEqual([code, existsSync(path)], [1, false])
})

test('a path that cannot be opened is reported without a stack trace', async () => {
  const { code, output } = await DroverProcess.run('drain', '--datadir', import.meta.filename)
  assert.match(output, /^.*replica\.lock.*disk\/inaccessible.*\n?$/)
  assert.equal(code, 1)
})
