/** Resuming from a checkpoint at any position gives the same state as reading the whole feed. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { hashOf, History, refNamed } from '#cluster/feed/fork-choice/testing/history.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { decodeCheckpoint, encodeCheckpoint, saveCheckpoints, resumeFromCheckpoint } from './checkpoint.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import { sized } from '#test/support/size.ts'

const MASTERS = ['m1', 'm2', 'm3']
const EDGES = '1<0 2<1 3<2 4<3 2b<1 3b<2b 4b<3b 5b<4b 3c<2 4c<3c 8<7 9<8'.split(' ')
const BLOCKS = EDGES.map((edge) => edge.split('<')[0] as string)

const master = fc.constantFrom(...MASTERS)
const edge = fc.constantFrom(...EDGES).map((text) => text.replace('<', ' '))
const block = fc.constantFrom(...BLOCKS)
const client = fc.constantFrom('client=a', 'client=b')
const lease = fc.integer({ min: 1, max: 4 })
const command = fc.oneof(
  { weight: 8, arbitrary: fc.tuple(master, edge).map(([m, blocks]) => `frame ${m} ${blocks}`) },
  {
    weight: 3,
    arbitrary: fc.tuple(master, edge, fc.integer({ min: 1, max: 2 })).map((words) => {
      const [m, blocks, part] = words
      return `frame ${m} ${blocks} ${part}/2 delta=other`
    }),
  },
  {
    weight: 8,
    arbitrary: fc
      .tuple(master, block, fc.option(block))
      .map(([m, name, final]) => `head ${m} ${name}${final === null ? '' : ` finalized=${final}`}`),
  },
  {
    weight: 8,
    arbitrary: fc
      .tuple(master, fc.constantFrom('serving', 'serving', 'syncing', 'maintaining'), client)
      .map((words) => `heartbeat ${words.join(' ')}`),
  },
  { weight: 2, arbitrary: fc.tuple(master, lease, client).map((words) => `lease ${words.join(' ')}`) },
  { weight: 1, arbitrary: fc.tuple(master, lease).map((words) => `release ${words.join(' ')}`) },
  { weight: 1, arbitrary: fc.constant('raise operator 2') },
  {
    weight: 2,
    arbitrary: fc.tuple(master, block).map(([m, after]) => `rebase ${m} after=${after} base=7`),
  },
  {
    weight: 1,
    arbitrary: fc
      .tuple(master, fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 2 }))
      .map((words) => `incarnation ${words.join(' ')}`),
  },
)
const histories = fc
  .array(command, { minLength: 10, maxLength: 60 })
  .chain((commands) =>
    fc.constantFrom('generation m1', 'generation m1 base=0').map((first) => [first, ...commands]),
  )

interface Reader {
  readonly readBack: ReadBack
  readonly events: unknown[]
}

function reader(): Reader {
  const events: unknown[] = []
  const readBack = new ReadBack('m2', createPrng(1), {
    onAlarm: (alarm) => void events.push(alarm),
    onLease: (effect) => void events.push(effect),
  })
  return { readBack, events }
}

/** Returns the results of all queries that a master makes. */
function known({ readBack }: Reader): unknown {
  const { leases, index } = readBack
  return {
    rank: readBack.rank(),
    heads: readBack.heads(),
    settled: index.settledTo(),
    generation: readBack.generation(),
    base: readBack.base(),
    schema: readBack.schema(),
    needs: BLOCKS.map((name) => readBack.needs(refNamed(name), hashOf('d'))),
    others: BLOCKS.map((name) => readBack.needs(refNamed(name), hashOf('other'))),
    leases: [leases.open(), leases.statuses(), leases.rejectionReason('a', 1)],
    positions: ['0', ...BLOCKS].map((name) => index.above(refNamed(name), 10)),
    canonical: readBack.canonical(),
    mismatch: [readBack.mismatch(), index.mismatched()],
    clients: [...readBack.clients()],
  }
}

/** Returns the state that a checkpoint saves. */
const keptBy = ({ readBack }: Reader): unknown =>
  JSON.parse(
    JSON.stringify(readBack.state(), (_, value: unknown) =>
      typeof value === 'bigint' ? String(value) : value,
    ),
  )

const bytesOf = (commands: readonly string[]): Uint8Array[] => {
  const history = new History()
  for (const line of commands) history.command(line)
  return history.records.map(encodeRecord)
}

test('resuming from a checkpoint at any record is equivalent to reading the feed from the start', async () => {
  await fc.assert(
    fc.property(histories, fc.nat(), (commands, at) => {
      const records = bytesOf(commands)
      const splitAt = 1 + (at % records.length)
      const through = reader()
      for (const [position, bytes] of records.slice(0, splitAt).entries())
        through.readBack.apply({ position, bytes })
      const state = through.readBack.state()
      assert.ok(state !== undefined)
      const checkpoint = { identity: 'feed', position: splitAt - 1, digest: hashOf('d'), state }
      const kept = decodeCheckpoint(encodeCheckpoint(checkpoint))
      assert.ok(kept !== undefined)
      const resumed = reader()
      resumed.readBack.restore(kept.state)
      assert.deepEqual(known(resumed), known(through))
      through.events.length = 0
      for (const [i, bytes] of records.slice(splitAt).entries()) {
        for (const { readBack } of [through, resumed]) readBack.apply({ position: splitAt + i, bytes })
        assert.deepEqual(known(resumed), known(through))
        assert.deepEqual(resumed.events, through.events)
      }
      assert.deepEqual(keptBy(resumed), keptBy(through))
    }),
    { numRuns: sized(100, 300) },
  )
})

test('a checkpoint of a long chain keeps finalized blocks indexed and stays small enough to write often', () => {
  const commands = ['generation m1']
  for (let at = 1; at <= 3_000; at += 100)
    commands.push(
      `chain m1 ${at} ${at + 99}`,
      `head m1 ${at + 99} finalized=${Math.max(0, at - 40)}`,
      'heartbeat m1',
    )
  const records = bytesOf(commands)
  const splitAt = Math.floor(records.length * 0.8)
  const through = reader()
  for (const [position, bytes] of records.slice(0, splitAt).entries())
    through.readBack.apply({ position, bytes })
  const state = through.readBack.state()
  assert.ok(state !== undefined)
  const bytes = encodeCheckpoint({ identity: 'feed', position: splitAt - 1, digest: hashOf('d'), state })
  assert.ok(bytes.length < 2_000_000, `${bytes.length} bytes`)
  assert.equal(decodeCheckpoint(bytes.with(100, 0xff)), undefined)
  const kept = decodeCheckpoint(bytes)
  assert.ok(kept !== undefined)
  const resumed = reader()
  resumed.readBack.restore(kept.state)
  for (const [i, taken] of records.slice(splitAt).entries())
    for (const { readBack } of [through, resumed]) readBack.apply({ position: splitAt + i, bytes: taken })
  assert.ok(through.readBack.index.settledTo() > 2_000)
  for (const number of [0, 1, 700, 2_000, 2_400, 2_990, 3_000]) {
    const from = refNamed(String(number))
    const found = resumed.readBack.index.above(from, 10_000)
    assert.equal(found.length, 3_000 - number)
    assert.deepEqual(found, through.readBack.index.above(from, 10_000))
  }
  assert.deepEqual(known(resumed), known(through))
})

/** Creates an in-memory directory. */
function memoryFolder(): { folder: Disk; files: Map<string, Uint8Array>; refuse(yes: boolean): void } {
  const files = new Map<string, Uint8Array>()
  let rejected = false
  const never = (): never => assert.fail('only whole files are read and replaced')
  const folder: Disk = {
    list: never,
    open: never,
    remove: never,
    read: never,
    syncDirectory: never,
    readAll: async (name) => files.get(name),
    async replace(name, bytes) {
      if (rejected) throw new Error('the disk is full')
      files.set(name, bytes)
    },
  }
  return { folder, files, refuse: (yes) => (rejected = yes) }
}

const COMMANDS = [
  'generation m1',
  'chain m1 1 6',
  'head m1 6',
  'heartbeat m1 serving',
  'heartbeat m1 serving',
]

async function keptFeed() {
  const feed = createMemoryRecordLog()
  await feed.append(bytesOf(COMMANDS))
  const { folder, files, refuse } = memoryFolder()
  const first = reader()
  for (const record of await feed.read(0, { maxBytes: 1_000_000 })) first.readBack.apply(record)
  const clock = createVirtualClock()
  const stop = new AbortController()
  const metrics = createMasterMetrics(createMeterRegistry())
  const deps = { folder, readBack: first.readBack, log: silent, clock, metrics }
  const keeping = saveCheckpoints(await feed.identity(), deps, stop.signal).catch(() => {})
  await clock.advance(0)
  return {
    feed,
    folder,
    files,
    refuse,
    first,
    clock,
    async end() {
      stop.abort()
      await keeping
    },
  }
}

async function positionAfter(folder: Disk, feed: RecordLog, identity?: string): Promise<[number, Reader]> {
  const next = reader()
  const found = identity ?? (await feed.identity())
  const from = resumeFromCheckpoint({ folder, readBack: next.readBack, log: silent })
  return [await from({ ...feed, identity: async () => found }, found), next]
}

test('resumeFromCheckpoint uses a checkpoint of this feed, whether or not the feed still has its first record', async () => {
  const { feed, folder, first, end } = await keptFeed()
  const { next } = await feed.bounds()
  for (const trimTo of [0, 3, next - 1, next]) {
    await feed.trim(trimTo)
    const [position, resumed] = await positionAfter(folder, feed)
    assert.equal(position, next)
    assert.deepEqual(known(resumed), known(first))
  }
  await end()
})

test('resumeFromCheckpoint ignores a checkpoint that is corrupt, from another feed, or of records that the feed lacks', async () => {
  const { feed, folder, files, end } = await keptFeed()
  const [name, bytes] = [...files][0] as [string, Uint8Array]
  assert.equal((await positionAfter(folder, feed, 'another'))[0], 0)
  const shorter = createMemoryRecordLog()
  await shorter.append(bytesOf(COMMANDS.slice(0, -1)))
  assert.equal((await positionAfter(folder, shorter, await feed.identity()))[0], 0)
  const other = createMemoryRecordLog()
  await other.append(bytesOf([...COMMANDS.slice(0, -1), 'heartbeat m1 syncing', 'heartbeat m1 serving']))
  assert.equal((await positionAfter(folder, other, await feed.identity()))[0], 0)
  for (let at = 0; at < bytes.length; at += 97) {
    const corrupted = bytes.slice()
    corrupted[at] = (corrupted[at] as number) ^ 1
    files.set(name, corrupted)
    assert.equal((await positionAfter(folder, feed))[0], 0, `byte ${at}`)
  }
  files.set(name, bytes.slice(0, -1))
  assert.equal((await positionAfter(folder, feed))[0], 0)
  files.clear()
  assert.equal((await positionAfter(folder, feed))[0], 0)
  await end()
})

test('resumeFromCheckpoint finds an older checkpoint near the end of a trimmed feed that has lost its tail', async () => {
  const { feed, folder, first, clock, end } = await keptFeed()
  const records = bytesOf([...COMMANDS, ...Array<string>(3_000).fill('heartbeat m1 serving')])
  for (let position = (await feed.bounds()).next; position < records.length; position++) {
    first.readBack.apply({ position, bytes: records[position] as Uint8Array })
    if (position % 50 === 0) await clock.advance(30_000)
  }
  for (let lost = 50; lost < 1_500; lost += 50) {
    const rest = createMemoryRecordLog()
    await rest.append([...records.slice(0, -lost), ...records]) // it has grown past the old end
    await rest.trim(100)
    const reread = records.length - lost - (await positionAfter(folder, rest))[0]
    assert.ok(reread >= 0 && reread <= 3 * lost + 128, `rereads ${reread} records after a loss of ${lost}`)
  }
  await end()
})

test('saveCheckpoints retries after a disk error and writes nothing while no record is read', async () => {
  const { feed, folder, files, refuse, first, clock, end } = await keptFeed()
  const before = [...files.values()][0]
  await clock.advance(60_000)
  assert.equal([...files.values()][0], before)
  const [position] = await feed.append(bytesOf(['generation m1', 'heartbeat m2 serving']).slice(1))
  for (const record of await feed.read(position as number, { maxBytes: 1_000 })) first.readBack.apply(record)
  refuse(true)
  await clock.advance(60_000)
  assert.equal([...files.values()][0], before)
  refuse(false)
  await clock.advance(60_000)
  assert.equal((await positionAfter(folder, feed))[0], (position as number) + 1)
  await end()
})
