import assert from 'node:assert/strict'
import { chmodSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { privateTempDir } from './private-temp-dir.ts'

function made(t: TestContext): { parent: string; path: string } {
  const parent = mkdtempSync(join(tmpdir(), 'drover-own-'))
  t.after(() => rmSync(parent, { recursive: true }))
  const path = privateTempDir('cache', parent)
  assert.ok(path !== undefined)
  return { parent, path }
}

test('privateTempDir reuses a private directory but not one that others can write to', (t) => {
  const { parent, path } = made(t)
  assert.equal(privateTempDir('cache', parent), path)
  chmodSync(path, 0o770)
  assert.equal(privateTempDir('cache', parent), undefined)
})

test('privateTempDir rejects a symlink or a file at its path', (t) => {
  const { parent, path } = made(t)
  rmSync(path, { recursive: true })
  symlinkSync(parent, path)
  assert.equal(privateTempDir('cache', parent), undefined)
  rmSync(path)
  writeFileSync(path, '', { mode: 0o600 })
  assert.equal(privateTempDir('cache', parent), undefined)
})
