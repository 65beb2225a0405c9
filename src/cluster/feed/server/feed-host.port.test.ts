import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { openRemoteRecordLog } from '#cluster/feed/client/remote-record-log.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createTransport } from '#base/io/node/net/transport.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { recordLogContract } from '#base/io/record-log/record-log.contract.ts'
import '#test/support/wasm.ts'
import { startFeedHost } from './host.ts'
import { openSegmentedLog, type SegmentedLog } from '#base/io/record-log/segmented-log.ts'

const open = (dir: string, segmentBytesMax = 1_000_000): Promise<SegmentedLog> =>
  openSegmentedLog(
    { segmentBytesMax },
    { disk: createDisk(dir), random: createRandom(), checksum, clock: createClock(), log: silent },
  )
const deps = { transport: createTransport(), clock: createClock(), random: createRandom() }
const host = (listen: string, log: SegmentedLog) =>
  startFeedHost(
    { listen, secret: undefined, trimSecret: 'secret to trim' },
    { ...deps, log, logger: silent, meter: createMeterRegistry() },
  )
const operator = { role: 'operator', name: 'test', service: 'trim', secret: 'secret to trim' } as const
const tempDir = (): string => mkdtempSync(join(tmpdir(), 'drover-log-'))

for (const kind of ['tcp', 'unix'] as const) {
  recordLogContract(`segmented log and host over ${kind}`, async () => {
    const dir = tempDir()
    const log = await open(dir, 100_000)
    const hosting = await host(kind === 'tcp' ? '127.0.0.1:0' : `unix:${join(dir, 'sock')}`, log)
    const again = () => openRemoteRecordLog(hosting.address, operator, deps)
    const first = await again()
    return {
      log: first,
      again,
      async end() {
        await first.close()
        await hosting.close()
        await log.close()
        rmSync(dir, { recursive: true })
      },
    }
  })
}

const texts = async (log: SegmentedLog): Promise<string[]> => {
  const { first, next } = log.bounds()
  const out: string[] = []
  for (let at = first; at < next;) {
    const records = await log.read(at, { maxBytes: 1_000 })
    out.push(...records.map(({ bytes }) => fromUtf8(bytes)))
    at += records.length
  }
  return out
}

test('SegmentedLog keeps its records and identity across a reopen, over many segments', async () => {
  const dir = tempDir()
  const log = await open(dir, 300)
  for (let i = 0; i < 50; i++) await log.append([utf8(`record ${i}`), utf8(`and ${i}`)])
  const before = await texts(log)
  const identity = log.identity()
  await log.close()
  const again = await open(dir, 300)
  assert.ok(readdirSync(dir).length > 5)
  assert.deepEqual(await texts(again), before)
  assert.equal(again.identity(), identity)
  await again.append([utf8('more')])
  await again.trim(40)
  assert.ok(again.bounds().first > 0 && again.bounds().first <= 40)
  await assert.rejects(again.read(0, { maxBytes: 10 }), { code: 'feed/too-old' })
  await again.close()
  rmSync(dir, { recursive: true })
})

test('SegmentedLog truncated at any byte opens with a prefix of complete appends and accepts more', async () => {
  const dir = tempDir()
  const log = await open(dir)
  const appends = [['a'], ['b', 'c'], ['d', 'e', 'f'], ['g']]
  for (const texts_ of appends) await log.append(texts_.map((text) => utf8(text.repeat(20))))
  await log.close()
  const file = join(dir, readdirSync(dir)[0] as string)
  const bytes = readFileSync(file)
  const prefixes = appends.map((_, i) =>
    appends
      .slice(0, i + 1)
      .flat()
      .map((text) => text.repeat(20))
      .join(),
  )
  for (let length = 64; length <= bytes.length; length++) {
    writeFileSync(file, bytes.subarray(0, length))
    rmSync(join(dir, 'synced-end')) // as if none of it had been synced
    const cut = await open(dir)
    const found = (await texts(cut)).join()
    assert.ok(found === '' || prefixes.includes(found), `cut at ${length}: ${found}`)
    await cut.append([utf8('goes on')])
    assert.equal((await texts(cut)).at(-1), 'goes on')
    await cut.close()
  }
  rmSync(dir, { recursive: true })
})

test('SegmentedLog reports every flipped bit and every truncation of synced records, even of the last one', async () => {
  const dir = tempDir()
  const log = await open(dir)
  for (let i = 0; i < 6; i++) await log.append([utf8(`record number ${i}`)])
  await log.close()
  const file = join(dir, readdirSync(dir)[0] as string)
  const bytes = readFileSync(file)
  for (let at = 0; at < bytes.length; at++)
    for (const damaged of [bytes.with(at, (bytes[at] as number) ^ (1 << (at % 8))), bytes.subarray(0, at)]) {
      writeFileSync(file, damaged)
      await assert.rejects(open(dir), { code: 'feed/damaged' }, `byte ${at}`)
    }
  rmSync(dir, { recursive: true })
})

test('a lost connection fails an append with feed/append-unknown and a read with feed/lost', async () => {
  const dir = tempDir()
  const log = await open(dir)
  const never = new Promise<readonly number[]>(() => {})
  const slow = { ...bind(log), append: () => never }
  const hosting = await host('127.0.0.1:0', slow)
  const remote = await openRemoteRecordLog(hosting.address, operator, deps)
  const rejection = assert.rejects(remote.append([utf8('x')]), { code: 'feed/append-unknown' })
  await remote.bounds()
  await hosting.close()
  await rejection
  await assert.rejects(remote.bounds(), { code: 'feed/lost' })
  await log.close()
  rmSync(dir, { recursive: true })
})

function bind(log: SegmentedLog): SegmentedLog {
  return {
    append: (records) => log.append(records),
    read: (from, options) => log.read(from, options),
    verify: (pause) => log.verify(pause),
    damage: () => log.damage(),
    bounds: () => log.bounds(),
    identity: () => log.identity(),
    onAppend: (grown) => log.onAppend(grown),
    trim: (position) => log.trim(position),
    segments: () => log.segments(),
    nowMs: () => log.nowMs(),
    untilBroken: (signal) => log.untilBroken(signal),
    close: () => log.close(),
  }
}

test('an append may be larger than a message', async (t) => {
  const dir = tempDir()
  const log = await open(dir, 1e8)
  const hosting = await host(`unix:${join(dir, 'sock')}`, log)
  const remote = await openRemoteRecordLog(hosting.address, operator, deps)
  t.after(async () => {
    for (const each of [remote, hosting, log]) await each.close()
    rmSync(dir, { recursive: true })
  })
  const positions = await remote.append(Array.from({ length: 76 }, (_, i) => new Uint8Array(900_000).fill(i)))
  assert.equal(new Set(positions).size, 76)
  assert.equal((await remote.read(positions[75] as number, { maxBytes: 1e6 }))[0]?.bytes[0], 75)
})
