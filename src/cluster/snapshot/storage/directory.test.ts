import assert from 'node:assert/strict'
import test from 'node:test'
import fs from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openDirectoryStorage } from './directory.ts'

// A test cannot cut the power, so this one spies on the call to Node.
test('directory storage flushes each object to disk when it is written', async (t) => {
  const root = await fs.mkdtemp(join(tmpdir(), 'drover-folder-'))
  const { mock } = t.mock.method(fs, 'writeFile')
  syncBuiltinESMExports()
  t.after(async () => {
    mock.restore()
    syncBuiltinESMExports()
    await fs.rm(root, { recursive: true })
  })
  await openDirectoryStorage(root).put('chunks/a', Uint8Array.of(1))
  assert.deepEqual(mock.calls[0]?.arguments[2], { flush: true })
})
