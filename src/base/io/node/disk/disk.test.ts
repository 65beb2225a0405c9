import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { type FileHandle, mkdtemp, open, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { createDisk } from './disk.ts'

/** A test cannot cut the power, so these tests spy on the prototype of Node's file handles. */
async function rig(t: TestContext) {
  const dir = await mkdtemp(join(tmpdir(), 'drover-disk-'))
  t.after(() => rm(dir, { recursive: true }))
  await using handle = await open(join(dir, 'any'), 'w')
  return { dir, disk: createDisk(dir), handles: Object.getPrototypeOf(handle) as FileHandle }
}

test('DiskFile.sync flushes the data to disk', async (t) => {
  const { disk, handles } = await rig(t)
  const { mock } = t.mock.method(handles, 'datasync')
  const file = await disk.open('a')
  await file.write(0, [Uint8Array.of(1)])
  await file.sync()
  await file.close()
  assert.equal(mock.callCount(), 1)
})

test('Disk.replace syncs the file before the rename and the directory after it', async (t) => {
  const { dir, disk, handles } = await rig(t)
  const flushed: { isDirectory: boolean; isNamed: boolean }[] = []
  t.mock.method(handles, 'sync', async function (this: FileHandle) {
    flushed.push({ isDirectory: (await this.stat()).isDirectory(), isNamed: existsSync(join(dir, 'a')) })
  })
  await disk.replace('a', Uint8Array.of(1))
  assert.deepEqual(flushed, [
    { isDirectory: false, isNamed: false },
    { isDirectory: true, isNamed: true },
  ])
})

test('Disk.read returns the same bytes with and without the page cache', async (t) => {
  const { disk } = await rig(t)
  const edges = [0, 1, 4_095, 4_096, 4_097, 12_288]
  for (const size of edges) {
    const bytes = Uint8Array.from({ length: size }, (_, i) => i % 251)
    await disk.replace('a', bytes)
    assert.deepEqual(await disk.readAll('a'), bytes)
    for (const offset of edges)
      for (const length of edges)
        assert.deepEqual(
          await disk.read('a', offset, length, 'uncached'),
          await disk.read('a', offset, length),
        )
  }
})
