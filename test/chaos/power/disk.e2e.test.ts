import assert from 'node:assert/strict'
import { appendFileSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { Disk, missingForDisk } from './disk.ts'

const PAGE_BYTES = 4_096
const PAGES = 64

for (const { name, writeBack, least, most } of [
  { name: 'a cut loses every page that was not synced', writeBack: undefined, least: 0, most: 0 },
  { name: 'a partial write-back keeps some', writeBack: { seed: 1, share: 0.5 }, least: 1, most: PAGES - 1 },
])
  test(`Disk: ${name}`, { skip: missingForDisk() ?? false }, async () => {
    using parent = mkdtempDisposableSync(join(tmpdir(), 'drover-disk-'))
    await using disk = await Disk.create({
      image: join(parent.path, 'image'),
      dir: join(parent.path, 'disk'),
    })
    const synced = join(disk.outsideDir, 'synced')
    const unsynced = join(disk.outsideDir, 'unsynced')
    for (let i = 0; i < PAGES; i++) appendFileSync(unsynced, Buffer.alloc(PAGE_BYTES, 1))
    await disk.sync()
    writeFileSync(synced, 'kept', { flush: true })
    writeFileSync(unsynced, Buffer.alloc(PAGES * PAGE_BYTES, 2), { flag: 'r+' })

    await disk.cut(writeBack)
    await disk.mount()

    assert.equal(readFileSync(synced, 'utf8'), 'kept')
    const bytes = readFileSync(unsynced)
    assert.equal(bytes.length, PAGES * PAGE_BYTES)
    const kept = bytes.filter((byte) => byte === 2).length / PAGE_BYTES
    assert.ok(kept >= least && kept <= most, `${kept} pages were kept`)
  })
