/**
 * Tests how much of the finished segments a host reads at startup: only their headers, each of which records
 * the end of the previous segment.
 */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { silent } from '#base/io/logger.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { decodeSegmentHead, isSegmentName, SEGMENT_HEAD_BYTES } from './segment.ts'
import { INDEXED_SEGMENTS_MAX, openSegmentedLog, type SegmentedLog } from './segmented-log.ts'

const SEGMENT_BYTES = 600
const APPENDS = 60
/** The stride in bytes. It hits every kind of record field, and the body. */
const CORRUPT_EVERY = 5
const CUT_EVERY = 7

const open = (disk: Disk): Promise<SegmentedLog> =>
  openSegmentedLog(
    { segmentBytesMax: SEGMENT_BYTES },
    { disk, random: createRandom(), checksum, clock: createClock(), log: silent },
  )
const textOf = (position: number): string => `record ${position} `.repeat(1 + (position % 5))

/** Runs a test on a closed log with many segments. Each append has two records. */
async function withSegments(run: (dir: string, files: readonly string[]) => Promise<void>): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-segments-'))
  try {
    const log = await open(createDisk(dir))
    for (let i = 0; i < APPENDS; i++) await log.append([utf8(textOf(2 * i)), utf8(textOf(2 * i + 1))])
    await log.close()
    const files = readdirSync(dir).filter(isSegmentName).toSorted()
    assert.ok(files.length > 8, `${files.length} segments`)
    await run(
      dir,
      files.map((name) => join(dir, name)),
    )
  } finally {
    rmSync(dir, { recursive: true })
  }
}

async function assertIntact(log: SegmentedLog, next = 2 * APPENDS): Promise<void> {
  assert.deepEqual(log.bounds(), { first: 0, next })
  for (let at = 0; at < next;) {
    const records = await log.read(at, { maxBytes: 200 })
    assert.ok(records.length > 0)
    for (const { position, bytes } of records)
      assert.deepEqual([position, fromUtf8(bytes)], [at, textOf(at++)])
  }
}

/** Wraps a disk to count the bytes read, and the most files that were kept open at once. */
function counted(disk: Disk): { disk: Disk; bytes(): number; openMost(): number } {
  let bytes = 0
  let openNow = 0
  let openMost = 0
  const count = (read: Uint8Array): Uint8Array => {
    bytes += read.length
    return read
  }
  return {
    bytes: () => bytes,
    openMost: () => openMost,
    disk: {
      ...disk,
      read: (name, offset, length) => disk.read(name, offset, length).then(count),
      async open(name) {
        const file = await disk.open(name)
        openMost = Math.max(openMost, ++openNow)
        return {
          ...file,
          read: (offset, length) => file.read(offset, length).then(count),
          close: () => file.close().then(() => void openNow--),
        }
      },
    },
  }
}

test('a log keeps only its last segment and its synced end open, while it is opened, read and appended to', async () => {
  await withSegments(async (dir) => {
    const { disk, openMost } = counted(createDisk(dir))
    const log = await open(disk)
    await assertIntact(log)
    assert.equal(openMost(), 2)
    for (let at = 2 * APPENDS; at < 4 * APPENDS; at++)
      await Promise.all([log.append([utf8(textOf(at))]), log.read(at - 1, { maxBytes: 1 })])
    await assertIntact(log, 4 * APPENDS)
    assert.equal(openMost(), 3, 'a segment is closed once its successor exists')
    await log.close()
  })
})

test('a read whose segment a trim has just removed fails as too old, and does not recreate the file', async () => {
  await withSegments(async (dir, files) => {
    const disk = createDisk(dir)
    const codes: Promise<unknown>[] = []
    const log: SegmentedLog = await open({
      ...disk,
      async remove(name) {
        await disk.remove(name)
        codes.push(log.read(log.bounds().first, { maxBytes: 1 }).catch(faultCode))
        await disk.syncDirectory() // the read usually fails before the trim goes on
      },
    })
    await log.trim(2 * APPENDS)
    assert.deepEqual(await Promise.all(codes), Array(files.length - 1).fill('feed/too-old'))
    assert.equal(readdirSync(dir).filter(isSegmentName).length, 1)
    await log.close()
  })
})

test('opening reads the last segment and only the headers of the others, which are indexed on demand', async () => {
  await withSegments(async (dir, files) => {
    const { disk, bytes } = counted(createDisk(dir))
    const log = await open(disk)
    const last = readFileSync(files.at(-1) as string).length
    assert.ok(bytes() <= last + files.length * SEGMENT_HEAD_BYTES, `${bytes()} bytes were read`)
    assert.equal(
      log.segments().reduce((sum, segment) => sum + segment.bytes, 0),
      files.reduce((sum, file) => sum + readFileSync(file).length, 0),
    )
    // Any position first, and many at once.
    const positions = Array.from({ length: 2 * APPENDS }, (_, i) => (i * 37) % (2 * APPENDS))
    await Promise.all(
      positions.map(async (at) => {
        const [record] = await log.read(at, { maxBytes: 1 })
        assert.deepEqual(record && fromUtf8(record.bytes), textOf(at))
      }),
    )
    await assertIntact(log)
    await log.append([utf8(textOf(2 * APPENDS)), utf8(textOf(2 * APPENDS + 1))])
    await assertIntact(log, 2 * APPENDS + 2)
    await log.close()
  })
})

test('a log truncated anywhere in its last segment opens with a prefix of complete appends', async () => {
  await withSegments(async (dir, files) => {
    const last = files.at(-1) as string
    const bytes = readFileSync(last)
    const { first } = decodeSegmentHead(bytes, checksum) as { first: number }
    for (let length = 0; length <= bytes.length; length += CUT_EVERY) {
      writeFileSync(last, bytes.subarray(0, length))
      rmSync(join(dir, 'synced-end')) // as if none of it had been synced
      const log = await open(createDisk(dir))
      const { next } = log.bounds()
      assert.ok(next >= first && next % 2 === 0, `cut at ${length} it ends at ${next}`)
      await log.append([utf8(textOf(next)), utf8(textOf(next + 1))])
      await assertIntact(log, next + 2)
      await log.close()
    }
  })
})

test('opening detects a missing, shortened or extended segment', async () => {
  await withSegments(async (dir, files) => {
    for (const file of files.slice(1, -1)) {
      const bytes = readFileSync(file)
      for (const changed of [undefined, bytes.subarray(0, -1), Buffer.concat([bytes, Buffer.of(0)])]) {
        if (changed === undefined) rmSync(file)
        else writeFileSync(file, changed)
        await assert.rejects(open(createDisk(dir)), { code: 'feed/damaged' })
      }
      writeFileSync(file, bytes)
    }
    const log = await open(createDisk(dir))
    await assertIntact(log)
    await log.close()
  })
})

test('a bit flip in a finished segment fails its reads, never returns a wrong record, and spares other segments', async () => {
  await withSegments(async (dir, files) => {
    const file = files[3] as string
    const after = files[4] as string
    const bytes = readFileSync(file)
    const { first } = decodeSegmentHead(bytes, checksum) as { first: number }
    const { first: next } = decodeSegmentHead(readFileSync(after), checksum) as { first: number }
    for (let at = SEGMENT_HEAD_BYTES; at < bytes.length; at += CORRUPT_EVERY) {
      const corrupted = Buffer.from(bytes)
      corrupted[at] = (corrupted[at] as number) ^ (1 << (at % 8))
      writeFileSync(file, corrupted)
      const log = await open(createDisk(dir))
      let named = 0
      for (let position = first - 2; position < next + 2; position++) {
        try {
          const [record] = await log.read(position, { maxBytes: 1 })
          assert.equal(record && fromUtf8(record.bytes), textOf(position), `byte ${at}`)
        } catch (error) {
          named++
          assert.equal((error as { code?: string }).code, 'feed/damaged', `byte ${at}: ${String(error)}`)
          assert.ok(position >= first && position < next, `byte ${at} damages position ${position}`)
        }
      }
      assert.ok(named > 0, `byte ${at} is damaged and nobody saw it`)
      await log.close()
    }
    writeFileSync(file, bytes)
  })
})

test('a long log evicts the offsets of old segments and rebuilds them on demand', async () => {
  await withSegments(async (dir) => {
    const { disk, bytes } = counted(createDisk(dir))
    const log = await open(disk)
    const costOfFirst = async (): Promise<number> => {
      const before = bytes()
      await log.read(0, { maxBytes: 1 })
      return bytes() - before
    }
    const cold = await costOfFirst()
    assert.ok((await costOfFirst()) < cold)
    for (let i = 0; i <= INDEXED_SEGMENTS_MAX; i++)
      await log.append(Array.from({ length: 20 }, (_, j) => utf8(textOf(log.bounds().next + j))))
    assert.equal(await costOfFirst(), cold)
    await assertIntact(log, log.bounds().next)
    await log.close()
  })
})

test('verify and open find a damaged header, a lost record and a lost file in each segment', async () => {
  await withSegments(async (dir, files) => {
    const log = await open(createDisk(dir))
    for (const file of files.slice(-2)) {
      const bytes = readFileSync(file)
      for (const damaged of [bytes.with(0, 0), bytes.subarray(0, 64), undefined]) {
        if (damaged) writeFileSync(file, damaged)
        else rmSync(file)
        await assert.rejects(
          log.verify(async () => {}),
          { code: 'feed/damaged' },
        )
        await assert.rejects(open(createDisk(dir)), { code: 'feed/damaged' })
      }
      writeFileSync(file, bytes)
      if (file !== files.at(-1)) await log.verify(async () => {})
    }
    // Appends continue in a new segment, so a trim removes the damage.
    const [position = 0] = await log.append([utf8('next')])
    await log.trim(position)
    await log.verify(async () => {})
    await log.close()
  })
})

test('a segment that is finished after a failed write keeps none of its bytes', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-segments-'))
  const real = createDisk(dir.path)
  let isFull = false
  const disk: Disk = {
    ...real,
    async open(name) {
      const file = await real.open(name)
      return {
        ...file,
        async write(offset, parts) {
          await file.write(offset, isFull ? [new Uint8Array(10).fill(1)] : parts)
          if (isFull) throw new Fault('disk/full', 'the disk is full')
        },
      }
    },
  }
  const options = { segmentBytesMin: 200, segmentBytesMax: 1_000_000 }
  const deps = { disk, random: createRandom(), checksum, clock: createClock(), log: silent }
  const records = [new Uint8Array(400)]

  // Grow the log until its active segment is above the least size, but has capacity for more.
  const log = await openSegmentedLog(options, deps)
  while (log.bounds().next < 100 || log.segments().at(-1)?.first !== log.bounds().next - 1)
    await log.append(records)

  isFull = true
  await assert.rejects(log.append(records), { code: 'disk/full' })
  isFull = false

  // Segments grow with the log, so after a trim the next append finishes the active one.
  await log.trim(log.bounds().next)
  await log.append(records)
  const bounds = log.bounds()
  assert.equal(log.segments().length, 2)
  await log.close()

  const reopened = await openSegmentedLog(options, deps)
  assert.deepEqual(reopened.bounds(), bounds)
  await reopened.close()
})
