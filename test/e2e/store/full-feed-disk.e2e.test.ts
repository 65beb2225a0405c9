import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { silent } from '#io/logger.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { createRandom } from '#io/node/random/random.ts'
import { openSegmentedLog } from '#io/record-log/segmented-log.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { utf8 } from '#lib/bytes.ts'
import { mountSmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'

test('a segmented log on a full disk can be trimmed, and then accepts appends again', {
  skip: smallDisksMissing() ?? false,
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-retention-'))
  const disk = mountSmallDisk(dir, 1)
  try {
    const deps = {
      disk: createDisk(dir),
      random: createRandom(),
      checksum,
      clock: createVirtualClock(),
      log: silent,
    }
    const log = await openSegmentedLog({ segmentBytesMax: 100_000 }, deps)
    let written = 0
    await assert.rejects(
      async () => {
        for (; written < 1_000; written++) await log.append([utf8(`${written}`.padEnd(10_000))])
      },
      { code: 'disk/full' },
    )
    const { first } = await log.trim(written - 20)
    assert.ok(first > 0)
    assert.deepEqual(await log.append([utf8('more')]), [written])
    await log.close()
    const again = await openSegmentedLog({ segmentBytesMax: 100_000 }, deps)
    assert.deepEqual(again.bounds(), { first, next: written + 1 })
    await again.close()
  } finally {
    disk.unmount()
    rmSync(dir, { recursive: true })
  }
})
