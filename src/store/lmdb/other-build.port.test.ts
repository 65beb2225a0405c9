import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { dataFile } from './data-file.ts'
import { openLmdb } from './key-value.ts'
import { isPatched } from './load.ts'

/** Runs with the package's own binary. */
const WRITE_WITHOUT_CHECKSUMS = `
  const root = require('lmdb').open({ path: process.argv[1], noSubdir: false, overlappingSync: false })
  root.openDB({ name: 'meta' }).putSync('key', 'value')`

const skip = !isPatched && 'this build of LMDB has no checksums either'

test('a store without checksums is refused with a remedy, and left as it is', { skip }, (t) => {
  const path = mkdtempSync(join(tmpdir(), 'drover-other-build-'))
  t.after(() => rmSync(path, { recursive: true }))
  execFileSync(process.execPath, ['-e', WRITE_WITHOUT_CHECKSUMS, path], { cwd: import.meta.dirname })
  const before = readFileSync(dataFile(path))
  for (const mode of ['writer', 'reader'] as const)
    assert.throws(() => openLmdb({ path, mode, durable: false, onDamage: () => assert.fail() }), {
      code: 'store/schema',
      message: /has no page checksums.*delete that directory/,
    })
  assert.ok(readFileSync(dataFile(path)).equals(before))
})
