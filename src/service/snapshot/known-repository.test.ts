import assert from 'node:assert/strict'
import { mkdtempDisposableSync, renameSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { silent } from '#base/io/logger.ts'
import { openDirectoryStorage } from '#cluster/snapshot/storage/directory.ts'
import { rememberRepository, requireSameRepository } from './known-repository.ts'
import { TEST_RESTORE_KEY } from './test-restore.ts'

test('requireSameRepository rejects a directory whose mount is absent, but not a new location', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-mount-'))
  const mounted = openDirectoryStorage(join(dir.path, 'mount'))
  const check = (objects = mounted) => requireSameRepository(objects, dir.path, silent)
  await check()

  await mounted.put(TEST_RESTORE_KEY, Uint8Array.of(1))
  rememberRepository(mounted, dir.path)
  await check()

  renameSync(mounted.address, join(dir.path, 'absent'))
  await assert.rejects(check(), { code: 'snapshot/storage', message: /check its mount/ })
  await check(openDirectoryStorage(join(dir.path, 'other')))
})
