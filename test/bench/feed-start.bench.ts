/**
 * Benchmark: startup of a feed host with a log of several GB. It writes records of the size of a frame, and
 * then repeatedly kills and restarts the host. It reports the time until the host is ready, the bytes read by
 * then, and the latency of the first read from the middle of the log, which scans one sealed segment.
 *
 * Flags: --gb, --record-kb, --starts.
 */
import { NO_SECURITY } from '#test/support/cluster.ts'
import { feedOpener } from '#runtime/feed.ts'
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { createRandom } from '#io/node/random/random.ts'
import { silent } from '#io/logger.ts'
import { openSegmentedLog } from '#io/record-log/segmented-log.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench } from './bench.ts'

const SEGMENT_BYTES = 64 * 1024 * 1024
const APPEND_RECORDS = 64

export const bench: Bench = {
  name: 'feed-start',
  summary: 'startup time of a feed host with several GB of log',
  flags: ['gb', 'record-kb', 'starts'],
  async run({ quick, flags, log }) {
    const gigabytes = integerFlag(flags, 'gb', quick ? 1 : 4)
    const recordBytes = integerFlag(flags, 'record-kb', 100) * 1_000
    const rounds = integerFlag(flags, 'starts', 5)
    const [full, empty] = ['full', 'empty'].map(() => mkdtempSync(join(tmpdir(), 'drover-feed-start-')))
    assert(full !== undefined && empty !== undefined, 'both directories were created')
    try {
      const made = await fill(full, gigabytes * 1e9, recordBytes)
      log(`${made.records} records in ${made.segments} segments`)
      const starts: Start[] = []
      const empties: Start[] = []
      for (let i = 0; i < rounds; i++) {
        starts.push(await start(full, Math.floor((made.records * (i + 1)) / 10)))
        empties.push(await start(empty, 0))
      }
      return {
        rows: [
          {
            what: `startup with ${gigabytes} GB`,
            server: 'feed host',
            ...made,
            ready_ms: roundedMedian(starts.map(({ readyMs }) => readyMs)),
            ready_empty_ms: roundedMedian(empties.map(({ readyMs }) => readyMs)),
            read_megabytes: roundedMedian(
              starts.map(({ bytes }, i) => (bytes - (empties[i] as Start).bytes) / 1_000_000),
            ),
            first_read_ms: roundedMedian(starts.map(({ readMs }) => readMs)),
          },
        ],
      }
    } finally {
      for (const dir of [full, empty]) rmSync(dir, { recursive: true })
    }
  },
}

async function fill(
  dir: string,
  bytes: number,
  recordBytes: number,
): Promise<{ segments: number; records: number }> {
  const random = createRandom()
  const log = await openSegmentedLog(
    { segmentBytesMax: SEGMENT_BYTES },
    { disk: createDisk(dir), random, checksum, clock: createClock(), log: silent },
  )
  const record = random.bytes(recordBytes)
  while (log.bounds().next * recordBytes < bytes)
    await log.append(Array.from({ length: APPEND_RECORDS }, () => record))
  const made = { segments: log.segments().length, records: log.bounds().next }
  await log.close()
  return made
}

interface Start {
  readonly readyMs: number
  /** Bytes that the process had read when it became ready. */
  readonly bytes: number
  readonly readMs: number
}

async function start(dir: string, position: number): Promise<Start> {
  const host = new DroverProcess('feed', 'serve', '--datadir', dir, '--listen', '127.0.0.1:0')
  try {
    const startedMs = performance.now()
    const { address } = await host.start()
    const readyMs = performance.now() - startedMs
    const bytes = Number(/^rchar: (\d+)$/m.exec(readFileSync(`/proc/${host.pid}/io`, 'utf8'))?.[1])
    const remote = await feedOpener(address as string, NO_SECURITY, { chainId: 0, mayCreate: false })()
    const sentMs = performance.now()
    await remote.read(position, { maxBytes: 1 })
    const readMs = performance.now() - sentMs
    await remote.close()
    return { readyMs, bytes, readMs }
  } finally {
    await host.kill('SIGKILL')
  }
}

function roundedMedian(figures: readonly number[]): number {
  return Math.round((figures.toSorted((a, b) => a - b)[Math.floor(figures.length / 2)] ?? 0) * 10) / 10
}
