/** How `drover` reports a path or a file that it cannot use. */
import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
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

test('the check of a reload accepts a genesis file under each key that takes one, and rejects a damaged one', async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-reload-'))
  const file = join(scratch.path, 'drover.yaml')
  const genesis = join(scratch.path, 'genesis.json')
  const master = { client: 'ws://127.0.0.1:9' }
  const machines = { a: { address: '127.0.0.1', roles: ['master', 'replica', 'gateway'] } }
  const base = {
    cluster: 'test',
    chain: 1337,
    datadir: scratch.path,
    feed: { embedded: 'a' },
    machines,
    master,
  }
  for (const keys of [{ chain: genesis }, { master: { ...master, genesis } }, { replica: { genesis } }])
    for (const text of [JSON.stringify(devGenesis(1_700_000_000)), '{']) {
      writeFileSync(file, JSON.stringify({ ...base, ...keys }))
      writeFileSync(genesis, text)
      const { code, output } = await DroverProcess.run('run', '--dry-run', '--config', file, '--machine', 'a')
      assert.equal(code, text === '{' ? 2 : 0, output)
    }
})
