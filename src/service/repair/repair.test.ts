import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import fs, {
  existsSync,
  globSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { Worker } from 'node:worker_threads'
import { setTimeout as sleep } from 'node:timers/promises'
import { noopMeter } from '#sim/world/meter.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { Trials } from '#base/io/storage/page-cache.ts'
import { silent } from '#base/io/logger.ts'
import { reading, type Table, TABLES } from '#base/io/storage/key-value.ts'
import { assertStored } from '#base/lib/assert.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { openScope } from '#base/lib/scope.ts'
import { SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import { checkStore } from '#service/replica/check.ts'
import { ByteReader, u32 } from '#store/codec/bytes.ts'
import { dataFile, META_PAGES, PAGE_BYTES, readAt, readLastCommit, withFile } from '#store/lmdb/data-file.ts'
import {
  finishRepair,
  markDamaged,
  markIfUnreadable,
  repairReason,
  setAsideBytes,
  setAsideFiles,
  setAsideIfDamaged,
} from '#store/lmdb/set-aside.ts'
import { pageCache } from '#store/lmdb/page-loader.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { createDamageAlarm, raiseOnDamage, release, waitForDamage } from './damage-alarm.ts'
import { openRefillable, openWatched } from './open-refillable.ts'
import { startRepair, storesIn } from './repair.ts'
import { type Pass, repeatPasses } from './scrub-schedule.ts'
import { scanStore, scanStoreAt, scrub } from './scrub.ts'
import { acceptReplacement, replaceWrongStore } from './wrong-state.ts'

const WRITER = { mode: 'writer', durable: true } as const
const KEY = Uint8Array.of(0)
const isMarked = (path: string): boolean => repairReason(path, 'damaged') !== undefined

function newDirectory(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'drover-repair-'))
  t.after(() => rmSync(path, { recursive: true }))
  return path
}

async function fill(path: string): Promise<string> {
  const kv = openRefillable({ path, ...WRITER })
  kv.write((tx) => TABLES.forEach((table) => tx.put(table, KEY, utf8(`<${table}>`))))
  await kv.close()
  return path
}

/** A second call restores the bit. */
function flipBit(path: string, table: Table): void {
  const bytes = readFileSync(dataFile(path))
  const at = bytes.indexOf(`<${table}>`) - 1
  writeFileSync(dataFile(path), bytes.with(at, bytes.readUInt8(at) ^ 1), { flag: 'r+' })
}

test('scanStore finds and marks damage in every table', async (t) => {
  const path = await fill(newDirectory(t))
  for (const table of TABLES) {
    flipBit(path, table)
    const scan = () =>
      scrub(
        join(path, 'scrub-cursor'),
        () => scanStoreAt({ path, mode: 'reader', durable: true }),
        async () => {},
      )
    await assert.rejects(scan, { code: 'store/damaged' }, table)
    rmSync(join(path, 'damaged'))
    flipBit(path, table)
    await scan()
  }
})

test('the scrub finds each lost write of a page that is in use', async (t) => {
  const path = newDirectory(t)
  /** Rewrites a tree of three levels, and values that have pages of their own. Each round moves the same pages. */
  const rewrite = async (round: number, durable: boolean): Promise<Buffer> => {
    const kv = openRefillable({ path, mode: 'writer', durable, mapBytes: 16 << 20 })
    kv.write((tx) => {
      for (let i = 0; i < 120; i++)
        tx.put('logs', new Uint8Array(480).fill(i), new Uint8Array(i % 20 === 0 ? 2_900 : 10).fill(round))
    })
    await kv.close()
    return withFile(dataFile(path), 'r', (file) => readAt(file, 0, readLastCommit(path, file).usedBytes))
  }
  const isFound = async (image: Buffer): Promise<boolean> => {
    writeFileSync(dataFile(path), image, { flag: 'r+' })
    rmSync(join(path, 'damaged'), { force: true })
    const scan = () => scanStoreAt({ path, mode: 'reader', durable: true })
    await scrub(join(path, 'scrub-cursor'), scan, async () => {}).catch(() => {})
    return isMarked(path)
  }
  for (const durable of [true, false]) {
    const images: Buffer[] = []
    for (let round = 0; round < 7; round++) images.push(await rewrite(round, durable))
    const [before, after] = images.slice(-2) as [Buffer, Buffer]
    let lost = 0
    for (let at = 2 * PAGE_BYTES; at < before.length; at += PAGE_BYTES) {
      const old = before.subarray(at, at + PAGE_BYTES)
      const withPage = (page: Buffer) =>
        Buffer.concat([after.subarray(0, at), page, after.subarray(at + PAGE_BYTES)])
      const isWritten = !old.equals(after.subarray(at, at + PAGE_BYTES))
      if (!isWritten || !(await isFound(withPage(Buffer.alloc(PAGE_BYTES))))) continue
      assert.ok(await isFound(withPage(old)), `page ${at / PAGE_BYTES}`)
      lost++
    }
    assert.ok(lost > 20, `only ${lost} writes were lost`)
    assert.equal(await isFound(after), false)
  }
})

test('a failed assertion about rows marks the store that was read, unless a bug or a guess explains it', async (t) => {
  const path = await fill(newDirectory(t))
  const other = await fill(newDirectory(t))
  const readRow = async (then: () => void): Promise<void> => {
    const stores = [other, path].map((each) => openRefillable({ path: each, ...WRITER }))
    const open = stores.map((kv) => kv.read())
    try {
      for (const tx of open) tx.get('logs', KEY)
      then()
    } finally {
      for (const tx of open) tx.release()
      for (const kv of stores) await kv.close()
    }
  }
  const fail = (): void => assertStored(false, 'a row must be stored')
  const BUG = { name: 'AssertionFailed' }

  await assert.rejects(
    readRow(() => pageCache.run(Object.assign(new Trials(), { misses: 1 }), fail)),
    BUG,
  )
  assert.throws(fail, BUG)
  assert.deepEqual([path, other].map(isMarked), [false, false])

  await assert.rejects(readRow(fail), { code: 'store/damaged', message: /a row must be stored/ })
  assert.deepEqual([path, other].map(isMarked), [true, false])

  await assert.rejects(readRow(fail), BUG)
  finishRepair(path)
  await assert.rejects(readRow(fail), BUG)
  await assert.rejects(
    readRow(() => new ByteReader(new Uint8Array()).u8()),
    { code: 'store/damaged' },
  )
})

/** The assertions that mention a store or a row, but that code can break by passing a wrong argument. */
const PRECONDITIONS = [
  'a block whose state can be read has its header',
  'a new base snapshot must not be older than the swept rows',
  'a segment must be selected before rows are moved',
  'a storage trie is stored under the hash of its address',
  'a stored block is complete',
  'a stored integer must fit in 32 unsigned bits',
  'a stored value must not exceed VALUE_BYTES_MAX',
  'backfilled blocks must be stored without gaps',
  'every block from the base to the head has its header',
  'rows must be written in an open write transaction',
  'the changes of one block to one branch must fit in a row',
  'the sync marker must exist before values are stored',
  'trie history must be keyed before rows are moved',
]

test('every other assertion about stored rows counts as damage', () => {
  const cwd = join(import.meta.dirname, '../..')
  const plain = globSync('{store,replica,ethereum/chain/trie}/**/*.ts', {
    cwd,
    exclude: ['**/*.test.ts', '**/testing/**'],
  })
    .flatMap((file) => [
      ...readFileSync(join(cwd, file), 'utf8').matchAll(/\bassert\([^;]*?(['"])([^\n]+)\1,?\s*\)\n/g),
    ])
    .map(([, , invariant = '']) => invariant)
    .filter((invariant) => /\b(stored|rows?|headers?)\b/.test(invariant))
  assert.deepEqual([...new Set(plain)].sort(), PRECONDITIONS)
})

test('scrub continues an interrupted pass, and starts over without a valid cursor', async (t) => {
  const path = newDirectory(t)
  const kv = memoryKeyValue()
  kv.write((tx) => {
    for (let i = 0; i < 1_000; i++) tx.put('accounts', u32(i), new Uint8Array(2_044))
  })
  let total = 0
  const run = (after = (): void => {}) =>
    scrub(
      join(path, 'scrub-cursor'),
      (cursor) => scanStore(kv, cursor),
      async (bytes) => ((total += bytes), after()),
    )
  await assert.rejects(run(() => assert.fail('killed')))
  await run()
  assert.equal(total, 2_048_000)
  writeFileSync(join(path, 'scrub-cursor'), 'storage 0x0')
  await run()
  assert.equal(total, 2 * 2_048_000)
})

test('a scan lets go of a store that has been deleted', async (t) => {
  const path = await fill(newDirectory(t))
  const steps = scanStoreAt({ path, mode: 'reader', durable: true })
  await steps.next()
  rmSync(dataFile(path))
  assert.ok((await steps.next()).done)
})

test('passes share one rate, and one that fails is reported until its retry succeeds', async () => {
  await using scope = openScope('test')
  const clock = createVirtualClock()
  const outcomes: string[] = []
  let megabytes = 0
  let attempts = 0
  const large: Pass = async (pace) => {
    for (let i = 0; i < 40; i++, megabytes++) await pace(1e6)
  }
  const failsOnce: Pass = async () => assert.ok(attempts++ > 0)
  const log = { ...silent, recordJob: (_: string, outcome: string) => void outcomes.push(outcome) }
  repeatPasses([large, large, failsOnce], { clock, log, scope })
  await clock.advance(0)
  await clock.advance(10_100)
  assert.equal(megabytes, 40)
  await clock.advance(100_000)
  assert.deepEqual([megabytes, outcomes], [80, ['failed', 'failed', 'failed', 'succeeded']])
})

test('openRefillable replaces a store that is marked or cannot be opened, but not one that is in use', async (t) => {
  const path = newDirectory(t)
  for (const length of [undefined, 0, 5_000, 12_288]) {
    await fill(path)
    const earlier = setAsideFiles(path).length
    if (length === undefined) markDamaged(path, 'a reason')
    else truncateSync(dataFile(path), length)
    const kv = openRefillable({ path, ...WRITER })
    assert.equal(
      reading(kv, (tx) => tx.get('meta', KEY)),
      undefined,
    )
    assert.equal(setAsideFiles(path).length, earlier + 1)
    markDamaged(path, 'a reason')
    assert.throws(() => setAsideIfDamaged(path), { code: 'store/locked' })
    await kv.close()
  }
})

for (const [what, horizon, first] of [
  ['a replica', SHORTEST_WINDOW, 9],
  ['an archive on a whole feed', { kind: 'all' }, 0],
  ['an archive on a trimmed feed', { kind: 'all' }, 9],
] as const)
  test(`${what} deletes a damaged file only once a source replaces its contents`, async (t) => {
    const dataPath = newDirectory(t)
    const stores = await Promise.all(storesIn({ dataPath }).slice(0, 2).map(fill))
    for (const path of stores) markDamaged(path, 'a reason')
    await using scope = openScope('test')
    const clock = createVirtualClock()
    const status = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
    let copied = 0
    const meter = { ...noopMeter, threadTotal: () => copied } as unknown as Runtime['meter']
    startRepair(
      { dataPath, horizon, id: 'r1', logLevel: 'error', logFormat: 'text' },
      { log: silent, clock, meter, scope, status, onDamage: assert.fail },
    )
    await Promise.all(stores.map(fill))
    const stageOf = (path: string): string => {
      if (setAsideBytes(path) > 0) return 'kept'
      return repairReason(path, 'repaired') ? 'repaired' : 'deleted'
    }
    const expect = async (...stages: string[]): Promise<void> => {
      const expected = (horizon.kind === 'all' && first > 0 ? stages.with(0, 'kept') : stages).join()
      const actual = (): string => stores.map(stageOf).join()
      for (let polls = 0; polls < (actual() === expected ? 3 : 300); polls++)
        await clock.advance(1_000).then(() => sleep(30))
      assert.equal(actual(), expected)
    }
    status.setFeedRetention({ first, seconds: undefined })
    await expect('kept', 'kept')
    status.setConditions(['store/disk-low'])
    await expect('deleted', 'kept')
    status.setConditions([])
    status.setSequence(1)
    status.setReady()
    await expect('repaired', 'kept')
    copied = 0.01
    await expect('repaired', 'deleted')
    copied = 1
    await expect('repaired', 'repaired')
  })

test('a reader of a file that has been set aside does not mark its successor', async (t) => {
  const path = await fill(newDirectory(t))
  flipBit(path, 'logs')
  const old = openWatched({ path, mode: 'reader', durable: true })
  markDamaged(path, 'a reason')
  setAsideIfDamaged(path)
  assert.throws(() => Array.from(scanStore(old)), { code: 'store/damaged' })
  await old.close()
  assert.ok(!isMarked(path))
})

test('checkStore marks every damaged store of a directory, and no other', async (t) => {
  const dataPath = newDirectory(t)
  const stores = await Promise.all(storesIn({ dataPath }).map(fill))
  for (const path of stores.slice(1)) flipBit(path, 'receipts')
  await assert.rejects(checkStore({ dataPath, mapBytes: undefined, freeDiskBytesMin: 0 }), {
    code: 'store/damaged',
  })
  assert.deepEqual(stores.map(isMarked), [false, true, true, true])
})

test('after exitOnDamage, no thread can catch damage', async (t) => {
  for (const start of ['read()', 'new Worker(import.meta.filename)']) {
    const path = await fill(newDirectory(t))
    flipBit(path, 'logs')
    const script = join(path, 'read.mjs')
    writeFileSync(
      script,
      `import { writeSync } from 'node:fs'
      import { isMainThread, Worker } from 'node:worker_threads'
      import { exitOnDamage } from '${import.meta.resolve('./damage-alarm.ts')}'
      import { openWatched } from '${import.meta.resolve('./open-refillable.ts')}'
      function read() {
        const kv = openWatched({ path: import.meta.dirname, mode: 'reader', durable: true })
        try { kv.read().get('logs', Uint8Array.of(0)) } catch { writeSync(1, 'caught') }
      }
      if (isMainThread) { exitOnDamage(); ${start} } else read()`,
    )
    const { signal, stdout, stderr } = spawnSync(process.execPath, [script], { encoding: 'utf8' })
    assert.match(stderr, /\[store\/damaged\]/)
    assert.deepEqual([signal, stdout, isMarked(path)], ['SIGKILL', '', true])
  }
})

test('after raiseOnDamage, callers are cut off before the read throws, and the alarm has the reason', async (t) => {
  const path = await fill(newDirectory(t))
  flipBit(path, 'logs')
  await using scope = openScope('replica')
  const alarm = createDamageAlarm()
  const damaged = raiseOnDamage(alarm, scope)

  const kv = openWatched({ path, mode: 'reader', durable: true })
  scope.defer(() => kv.close())
  const tx = kv.read()
  scope.defer(() => tx.release())
  assert.throws(
    () => tx.get('logs', Uint8Array.of(0)),
    () => damaged.aborted,
  )
  assert.match(await waitForDamage(alarm), /does not match its checksum/)
})

test('a thread that has found damage goes on once it is released, but commits nothing', async (t) => {
  const path = await fill(newDirectory(t))
  flipBit(path, 'logs')
  const script = join(path, 'write.mjs')
  writeFileSync(
    script,
    `import { parentPort, workerData } from 'node:worker_threads'
    import { blockOnDamage } from '${import.meta.resolve('./damage-alarm.ts')}'
    import { openWatched } from '${import.meta.resolve('./open-refillable.ts')}'
    blockOnDamage(workerData)
    const open = (path) => openWatched({ path, mode: 'writer', durable: true })
    const [damaged, intact] = [import.meta.dirname, import.meta.dirname + '/intact'].map(open)
    const change = () => { try { damaged.read().get('logs', Uint8Array.of(0)) } catch {} }
    try { intact.write(change) } catch (error) { parentPort.postMessage(error.code) }`,
  )
  const alarm = createDamageAlarm()
  const worker = new Worker(script, { workerData: alarm })
  const outcome = Promise.all([once(worker, 'message'), once(worker, 'exit')])

  await waitForDamage(alarm)
  release(alarm)
  assert.deepEqual(await outcome, [['store/damaged'], [0]])
})

test('a wrong store is replaced, but its replacement only once that has been verified', async (t) => {
  const path = await fill(newDirectory(t))
  const isReplaced = (): boolean => (replaceWrongStore(path), isMarked(path))
  for (const isRefilled of [false, true, false]) {
    assert.ok(isReplaced())
    await fill(path)
    if (isRefilled) finishRepair(path)
    assert.ok(!isReplaced())
    acceptReplacement(path)
  }
})

const IO_ERROR = Object.assign(new Error('EIO'), { errno: -constants.errno.EIO, syscall: 'read' })

/** Fails the reads of the page at `offset` in every file, so many times. */
function failReads(t: TestContext, offset: number, times = Number.POSITIVE_INFINITY): Disposable {
  const { readSync } = fs
  t.mock.method(fs, 'readSync', (...args: [number, Buffer, number, number, number]) => {
    if (Math.floor(args[4] / PAGE_BYTES) === Math.floor(offset / PAGE_BYTES) && times-- > 0) throw IO_ERROR
    return readSync(...args)
  })
  syncBuiltinESMExports()
  return { [Symbol.dispose]: () => (t.mock.restoreAll(), syncBuiltinESMExports()) }
}

test('after SIGBUS, only the store that has raised it is marked, and only if that page is unreadable', async (t) => {
  for (const isUnreadable of [true, false]) {
    const stores = await Promise.all([newDirectory(t), newDirectory(t)].map(fill))
    const file = dataFile(stores[1] as string)
    const intact = readFileSync(file)
    const offset = intact.indexOf('<logs>')
    // A page beyond the end of a file raises the same signal as one that the disk cannot read.
    const script = `import { truncateSync } from 'node:fs'
      import { openWatched } from '${import.meta.resolve('./open-refillable.ts')}'
      const [, tx] = ${JSON.stringify(stores)}.map((path) => openWatched({ path, mode: 'reader', durable: true }).read())
      tx.get('logs', Uint8Array.of(0))
      truncateSync('${file}', ${2 * PAGE_BYTES})
      tx.get('logs', Uint8Array.of(0))`
    assert.equal(spawnSync(process.execPath, ['--input-type=module', '-e', script]).signal, 'SIGBUS')
    writeFileSync(file, intact)
    using _ = failReads(t, isUnreadable ? offset : offset + PAGE_BYTES)
    stores.forEach(markIfUnreadable)
    assert.deepEqual([stores.map(isMarked), existsSync(`${file}.bus-error`)], [[false, isUnreadable], false])
  }
})

test('an unreadable meta page marks its store, unless the error passes or the whole disk fails', async (t) => {
  for (const offset of META_PAGES)
    for (const fault of ['sector', 'once', 'disk']) {
      const path = await fill(newDirectory(t))
      // Unsynced writes still reach the page cache.
      if (fault === 'disk') t.mock.method(fs, 'fsyncSync', () => assert.fail(IO_ERROR))
      using _ = failReads(t, offset, fault === 'once' ? 1 : undefined)
      if (fault === 'disk') assert.throws(() => markIfUnreadable(path), IO_ERROR)
      else markIfUnreadable(path)
      assert.equal(isMarked(path), fault === 'sector', fault)
    }
})
