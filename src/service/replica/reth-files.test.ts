import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  closeSync,
  constants,
  mkdtempDisposableSync,
  openSync,
  readdirSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createRethFiles } from './reth-files.ts'

const files = createRethFiles({ rethDataPath: undefined, stateSyncEnodes: [] })

test('a path that leads to a special file is refused without opening that file', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-reth-'))
  const pipe = join(dir.path, 'pipe')
  const link = join(dir.path, 'link')
  execFileSync('mkfifo', [pipe])
  symlinkSync(pipe, link)

  // Use a pipe in place of a device, because its writer shows whether a reader has opened it.
  const writer = open(pipe, 'w')
  try {
    await sleep(100)
    for (const path of [pipe, link, dir.path, '/dev/null'])
      assert.throws(() => files.open(path), { code: 'reth-db/not-readable', message: /not a regular file/ })
    assert.equal(await Promise.race([writer, sleep(100, 'blocked')]), 'blocked')
  } finally {
    const reader = openSync(pipe, constants.O_RDONLY | constants.O_NONBLOCK)
    await (await writer).close()
    closeSync(reader)
  }
})

test('a link to a regular file is followed, and no descriptor stays open', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-reth-'))
  const link = join(dir.path, 'link')
  writeFileSync(join(dir.path, 'file'), Uint8Array.of(1, 2, 3))
  symlinkSync('file', link)
  const descriptors = readdirSync('/dev/fd').length

  for (const cache of ['cached', 'uncached'] as const) {
    using file = files.open(link)
    assert.deepEqual(file.read(1, 8, cache), Uint8Array.of(2, 3))
  }
  for (const path of [dir.path, join(dir.path, 'missing')])
    assert.throws(() => files.open(path), { code: 'reth-db/not-readable' })
  assert.equal(readdirSync('/dev/fd').length, descriptors)
})
