import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { mountSmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { withFeed } from '#test/e2e/cluster/published.ts'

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
    assert.throws(() => lockDirectory(dir, { code: 'feed/locked', what: 'feed' }), { code: 'disk/full' })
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

for (const floor of ['0', '1MiB'])
  test(`--retention-size frees the disk that a feed host has filled, with a floor of ${floor}`, {
    skip: smallDisksMissing() ?? false,
  }, async () => {
    installPrebuiltWasm()
    await using stack = new AsyncDisposableStack()
    const dir = mkdtempSync(join(tmpdir(), 'drover-retention-'))
    stack.defer(() => rmSync(dir, { recursive: true }))
    const dataPath = mkdtempSync(join(dir, 'feed-'))
    const disk = mountSmallDisk(dataPath, 2)
    stack.defer(() => disk.unmount())
    const address = `unix:${join(dir, 'feed.sock')}`
    const start = async (...flags: string[]) => {
      const common = ['--datadir', dataPath, '--listen', address, '--min-free-disk', floor]
      const host = new DroverProcess('feed', 'serve', ...common, ...flags)
      stack.defer(() => host.stop())
      await host.start()
      return host
    }
    const openFeed = feedOpener(address, NO_SECURITY, { chainId: 1, mayCreate: false })
    const appendMoreThanFits = () =>
      withFeed({ openFeed }, async (feed) => {
        for (let i = 0; i < 300; i++) await feed.append([new Uint8Array(10_000)])
      })

    const unlimited = await start('--trim-secret=of operators alone')
    await assert.rejects(appendMoreThanFits(), { code: 'disk/full' })
    await unlimited.stop()
    const limited = await start('--retention-size=512KiB', '--accept-history-loss')
    await limited.waitForLog(/dropped oldest feed segment/)
    await appendMoreThanFits()
  })
