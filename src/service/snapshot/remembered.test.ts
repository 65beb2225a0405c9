import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { remembered, rememberedTrim } from './remembered.ts'

test('remembered keeps the last given value in place of the default, and logs a lower one', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-remembered-'))
  const storage = openDirectoryStorage(dir.path)
  let warnings = 0
  const deps = { storage, log: { ...silent, warn: () => void warnings++ } }
  const keep = (value?: number) =>
    remembered('snapshots', value ? { value, origin: 'flag' } : { value: 3, origin: 'default' }, deps)

  assert.deepEqual([await keep(), await keep(30), await keep(), await keep(40), warnings], [3, 30, 30, 40, 0])
  assert.equal(await remembered('snapshotsWithRecords', { value: 2, origin: 'default' }, deps), 2)
  assert.deepEqual([await keep(3), await keep(), warnings], [3, 3, 1])

  await storage.put('trials/keep', Uint8Array.of(0x33))
  await assert.rejects(keep(), { code: 'snapshot/damaged' })
  assert.deepEqual([await keep(5), await keep()], [5, 5])
})

test('rememberedTrim allows trimming by default, and after it was turned off only if it is turned on', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-remembered-'))
  const deps = { storage: openDirectoryStorage(dir.path), log: silent }
  const mayTrim = (given?: boolean) =>
    rememberedTrim({ trim: given ?? true, origins: { trim: given === undefined ? 'default' : 'flag' } }, deps)

  assert.deepEqual([await mayTrim(), await mayTrim(false), await mayTrim()], [true, false, false])
  assert.deepEqual([await mayTrim(true), await mayTrim()], [true, true])
})
