import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { openLineFile } from './line-file.ts'

test('openLineFile keeps the file owner-only, before and after rotation', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-lines-'))
  // A strict umask would hide a wrong mode.
  const umask = process.umask(0)
  t.after(() => {
    process.umask(umask)
    rmSync(dir, { recursive: true })
  })
  const path = join(dir, 'audit')
  const file = await openLineFile(path, { bytesMax: 1, queuedBytesMax: 100, onWritten() {}, onLost() {} })
  for (const line of ['first\n', 'second\n']) {
    file.append(line)
    await file.flushed()
  }
  for (const each of [`${path}.1`, path]) assert.equal(statSync(each).mode & 0o777, 0o600, each)
})
