import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { makeDirectory } from './make-directory.ts'

test('makeDirectory creates missing parents, accepts an existing directory, and rejects a file', (t) => {
  const root = mkdtempSync(join(tmpdir(), 'drover-mkdir-'))
  t.after(() => rmSync(root, { recursive: true }))
  const nested = join(root, 'a', 'b', 'c')
  const file = join(root, 'file')
  assert.equal(makeDirectory(nested), join(root, 'a'))
  assert.equal(makeDirectory(nested), undefined)
  assert.ok(statSync(nested).isDirectory())
  writeFileSync(file, '')
  assert.throws(() => makeDirectory(file), { code: 'EEXIST' })
  assert.throws(() => makeDirectory(join(file, 'a')), { code: 'ENOTDIR' })
})
