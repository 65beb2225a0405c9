import assert from 'node:assert/strict'
import { chownSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { privateTempDir } from './private-temp-dir.ts'

const OTHER_USER = 12_345
const skip = process.geteuid?.() !== 0 && 'needs root'

test('privateTempDir rejects a directory that another user owns', { skip }, () => {
  using parent = mkdtempDisposableSync(join(tmpdir(), 'drover-own-'))
  const path = privateTempDir('cache', parent.path)
  assert.ok(path !== undefined)
  chownSync(path, OTHER_USER, OTHER_USER)
  assert.equal(privateTempDir('cache', parent.path), undefined)
})
