/** A feed host frees record buffers promptly. Left to V8, tens of megabytes of them would accumulate. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { feedOpener } from '#service/runtime/feed.ts'
import { anonymousBytes } from '#test/chaos/processes.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { scaled } from '#test/support/wait.ts'

const RECORD_BYTES = 400_000
const WARM_UP_RECORDS = 10
const RECORDS = 200
/** Memory grows by less than 1 MB, or by 30 MB if the host leaves its buffers to V8. */
const GROWTH_BYTES_MAX = 15_000_000

test('the memory of a feed host stays flat while it appends 80 MB of records', {
  skip: process.platform !== 'linux',
  timeout: scaled(150_000),
}, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-feed-memory-'))
  const address = `unix:${join(dir, 'socket')}`
  const host = new DroverProcess('feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', address)
  try {
    await host.start()
    const log = await feedOpener(address, NO_SECURITY, { chainId: 1337, mayCreate: true })()
    try {
      const record = randomBytes(RECORD_BYTES)
      const highestDuring = async (records: number): Promise<number> => {
        let highest = 0
        for (let i = 0; i < records; i++) {
          await log.append([record])
          highest = Math.max(highest, anonymousBytes(host.pid))
        }
        return highest
      }
      const before = await highestDuring(WARM_UP_RECORDS)
      const rise = (await highestDuring(RECORDS)) - before
      t.diagnostic(`${before} bytes, and a rise of ${rise}`)
      assert.ok(rise < GROWTH_BYTES_MAX, `the memory rose by ${rise} bytes`)
    } finally {
      await log.close()
    }
  } finally {
    await host.stop()
    rmSync(dir, { recursive: true, force: true })
  }
})
