import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readdirSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { DroverProcess } from '#test/support/drover-process.ts'

test('init writes nothing until the file of --chain exists', async () => {
  using scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-init-'))
  const chain = join(scratch.path, 'genesis.json')
  const init = () =>
    DroverProcess.run('init', '--client', 'ipc:/geth.ipc', '--chain', chain, '--dir', scratch.path)
  assert.match((await init()).output, /genesis\.json is neither.*options\/invalid/)
  assert.deepEqual(readdirSync(scratch.path), [])
  writeFileSync(chain, JSON.stringify({ config: { chainId: 7 }, alloc: {} }))
  const { code, output } = await init()
  assert.equal(code, 0, output)
})
