import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempDisposableSync, readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { resolveDataPath } from './on-demand.ts'

test('resolveDataPath keeps a given directory, and requires one unless the replica is on-demand', () => {
  assert.equal(resolveDataPath({ dataPath: 'given', stateMode: 'on-demand' }), 'given')
  assert.throws(() => resolveDataPath({ dataPath: undefined, stateMode: 'sync' }), {
    code: 'options/missing',
  })
})

test('a temporary directory is removed at exit, or after a kill by the next replica, but never while in use', () => {
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'drover-on-demand-'))
  const options = { dataPath: undefined, stateMode: 'on-demand' }
  const run = (ending: string): string => {
    const script = `
      const { resolveDataPath } = await import(${JSON.stringify(import.meta.resolve('./on-demand.ts'))})
      fs.writeSync(1, resolveDataPath(${JSON.stringify(options)}, ${JSON.stringify(temporary.path)}))
      ${ending}`
    return spawnSync(process.execPath, ['--eval', script], { encoding: 'utf8' }).stdout
  }
  const killed = run("process.kill(process.pid, 'SIGKILL')")
  assert.ok(existsSync(killed))
  run('')
  assert.deepEqual(readdirSync(dirname(killed)), [])
  const own = resolveDataPath(options, temporary.path)
  assert.equal(dirname(run('')), dirname(own))
  assert.ok(existsSync(own))
})
