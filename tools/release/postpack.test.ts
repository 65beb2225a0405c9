import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, readFileSync } from 'node:fs'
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
