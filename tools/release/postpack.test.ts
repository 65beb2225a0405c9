import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { removePrepareScript } from './postpack.ts'

const ROOT = join(import.meta.dirname, '..', '..')

test('removePrepareScript removes only that script from the packed manifest', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-postpack-'))
  const tarball = join(dir.path, 'drover.tgz')
  execFileSync('tar', ['czf', tarball, 'LICENSE', 'package.json'], { cwd: ROOT })
  const expected = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
    scripts: { prepare?: string }
  }
  delete expected.scripts.prepare

  removePrepareScript(tarball, join(ROOT, 'package.json'))

  const packed = execFileSync('tar', ['xzOf', tarball, 'package.json'], { encoding: 'utf8' })
  assert.deepEqual(JSON.parse(packed), expected)
})

test('postpack rewrites the tarball of npm pack, and does nothing for npm publish, which writes none', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-postpack-'))
  const run = (file: string, args: readonly string[], variables = {}): string =>
    execFileSync(file, args, { cwd: dir.path, env: { ...process.env, ...variables }, encoding: 'utf8' })
  const script = join(import.meta.dirname, 'postpack.ts')
  const scripts = { prepare: 'true', postpack: `"${process.execPath}" "${script}"` }
  writeFileSync(
    join(dir.path, 'package.json'),
    JSON.stringify({ name: 'drover', version: '1.0.0', scripts }, null, 2),
  )

  run(process.execPath, [script], { npm_command: 'publish' })
  assert.deepEqual(readdirSync(dir.path), ['package.json'])

  run('npm', ['pack', '--silent', '--offline'])
  const packed = JSON.parse(run('tar', ['xzOf', 'drover-1.0.0.tgz', 'package/package.json'])) as {
    scripts: object
  }
  assert.deepEqual(Object.keys(packed.scripts), ['postpack'])
})
