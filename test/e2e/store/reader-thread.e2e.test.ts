/**
 * Tests the applier's read-ahead threads, started as in production, against a feed in another process. It
 * covers a complete run, and threads that exit midway and are restarted.
 */
import { feedOpener } from '#service/runtime/feed.ts'
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { readerStarter } from '#service/replica/reader-thread.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import type { Reader, StartReader } from '#replica/sync/read-ahead/prepared-frame.ts'
import { allRows } from '#replica/sync/testing/history.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { farFeed, syncToEnd } from './far-behind.ts'

const CHAIN_ID = 31_337n

const directory = mkdtempSync(join(tmpdir(), 'drover-reader-'))
after(() => rmSync(directory, { recursive: true }))

test('catch-up with read-ahead threads produces the same rows as applying block by block', async () => {
  const address = `unix:${join(directory, 'feed.sock')}`
  const host = new DroverProcess('feed', 'serve', '--datadir', join(directory, 'feed'), '--listen', address)
  await host.start()
  after(() => host.stop())
  const log = await feedOpener(address, NO_SECURITY, { chainId: CHAIN_ID, mayCreate: false })()
  const { log: made, chain } = await farFeed()
  const all = await made.read(0, { maxBytes: Number.POSITIVE_INFINITY })
  await log.append(all.map(({ bytes }) => bytes))
  const feed = { log, chain } as unknown as Parameters<typeof syncToEnd>[0]
  const whole = memoryKeyValue()
  const compress = createZstd()
  await syncToEnd(feed, whole, 'one by one', { compress })
  const expected = allRows(whole)
  const settings = { ...NO_SECURITY, feed: address }
  const start = readerStarter(settings, CHAIN_ID, { clock: createClock(), log: silent })
  for (const [name, startReader, isLost] of [
    ['to its end', start, false],
    ['ended before its first record', endedAfter(start, 0), true],
    ['ended after its first records', endedAfter(start, 1), true],
  ] as const) {
    const kv = memoryKeyValue()
    const warnings: string[] = []
    await syncToEnd(feed, kv, 8, { startReader, log: recordWarnings(warnings), compress })
    assert.deepEqual(allRows(kv), expected, name)
    assert.equal(
      warnings.some((text) => text.includes('read-ahead thread stopped')),
      isLost,
      name,
    )
  }
  const identity = await log.identity()
  await log.close()

  // Only the threads use this feed, and it is down when they start.
  await host.kill('SIGKILL')
  let back: Promise<unknown> | undefined
  const clock = {
    ...createClock(),
    sleep: async () => {
      await (back ??= host.start())
    },
  }
  const warnings: string[] = []
  const kv = memoryKeyValue()
  const startReader = readerStarter(settings, CHAIN_ID, { clock, log: recordWarnings(warnings) })
  await syncToEnd({ log: { ...made, identity: async () => identity }, chain }, kv, 8, {
    startReader,
    log: recordWarnings(warnings),
    compress,
  })
  assert.deepEqual(allRows(kv), expected)
  assert.deepEqual(warnings, ['read-ahead stopped early: restarting it'])
})

/** Wraps a reader so that its thread exits after a given number of pieces. */
function endedAfter(start: StartReader, pieces: number): StartReader {
  return async (stretch, signal): Promise<Reader> => {
    const reader = await start({ ...stretch, end: stretch.from + 1 }, signal)
    let left = pieces
    return {
      async next() {
        if (left-- > 0) return reader.next()
        await reader.close()
        return reader.next()
      },
      close: reader.close,
    }
  }
}

function recordWarnings(warnings: string[]): Logger {
  return { ...silent, warn: (message) => void warnings.push(message) }
}
