import assert from 'node:assert/strict'
import fs, { mkdirSync, mkdtempSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, type TestContext, test } from 'node:test'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { type KeyValue, reading, type Table, type WriteTx } from '#base/io/storage/key-value.ts'
import { toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { COMMIT, dataFile, PAGE_BYTES, readAt, readLastCommit, withFile } from './data-file.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from './key-value.ts'
import { storeLimits } from './limits.ts'
import { isPatched } from './load.ts'

const directory = mkdtempSync(join(tmpdir(), 'drover-durability-'))
after(() => rmSync(directory, { recursive: true }))

const USED: readonly Table[] = ['accounts', 'code', 'meta']
const SECTOR_BYTES = 512
const WITH_CHECKSUMS = { skip: !isPatched && 'this build of LMDB has no checksums' }

const keyOf = (i: number): Uint8Array => Uint8Array.of(1, i >> 8, i)
const open = (path: string, options?: Partial<LmdbOptions>) =>
  openLmdb({ path, mode: 'writer', durable: false, mapBytes: 1 << 30, ...options })

/** Creates the directory of a store, with `image` as its data file. */
function newStore(image?: Uint8Array): string {
  const path = join(mkdtempSync(join(directory, 'case-')), 'store')
  mkdirSync(path)
  if (image) writeFileSync(dataFile(path), image)
  return path
}

function imageOf(path: string): Buffer {
  return withFile(dataFile(path), 'r', (file) => readAt(file, 0, readLastCommit(path, file).usedBytes))
}

/** Commits the same drawn transaction to each store. */
function writeDrawn(random: Prng, ...stores: KeyValue[]): void {
  const table = random.pick(USED)
  const first = random.between(0, 100)
  const removes = random.pick([0.1, 0.1, 0.9])
  const values = Array.from({ length: random.between(1, 60) }, () =>
    random.chance(removes) ? undefined : random.bytes(random.chance(0.05) ? 2_900 : 300),
  )
  for (const kv of stores)
    kv.write((tx) => {
      for (const [i, value] of values.entries())
        if (value) tx.put(table, keyOf(first + i), value)
        else tx.remove(table, keyOf(first + i))
    })
}

function contents(kv: KeyValue): string {
  const rows: string[] = []
  reading(kv, (tx) => {
    for (const table of USED)
      for (let row = tx.seek(table, keyOf(0)); row; row = tx.next(table))
        rows.push(table, toHex(row.key), Buffer.from(row.value).toString('base64'))
  })
  return rows.join()
}

/** Replaces the two functions that sync a file. */
function interceptSyncs(t: TestContext, blocking: () => void, background: (done: () => void) => void): void {
  t.mock.method(fs, 'fdatasyncSync', blocking)
  t.mock.method(fs, 'fdatasync', (_: number, done: () => void) => background(done))
  syncBuiltinESMExports()
  t.after(() => {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  })
}

/** Draws what a disk holds after a power cut: each sector as in any of the images since the last sync. */
function tear(images: readonly Buffer[], random: Prng): Buffer {
  const torn = Buffer.alloc(Math.max(...images.map(({ length }) => length)))
  for (let at = 0; at < torn.length; at += SECTOR_BYTES)
    torn.set(random.pick(images).subarray(at, at + SECTOR_BYTES), at)
  return torn
}

test('after a power cut at any moment, a store is at a whole commit, and has all that were synced', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] })
  const random = createPrng(1)
  const path = newStore()
  const model = memoryKeyValue()
  const kv = open(path)
  const commits = [contents(model)]
  const images = [imageOf(path)]
  const waiting: (() => void)[] = []
  const synced = { image: 0, commit: 0 }
  let isWatching = true
  const beginSync = () => {
    const image = isWatching ? images.push(imageOf(path)) - 1 : 0
    return () => (synced.image = Math.max(synced.image, image))
  }
  interceptSyncs(
    t,
    () => beginSync()(),
    (done) => {
      const end = beginSync()
      if (isWatching) waiting.push(() => [end(), done()])
      else done()
    },
  )
  const write = () => [writeDrawn(random, kv, model), commits.push(contents(model))]
  const tick = () => t.mock.timers.tick(storeLimits.checkpointIntervalMs.value)
  const finishSync = () => waiting.shift()?.()
  const resumedAt = new Set<number>()
  let explicitSyncs = 0
  for (let step = 0; step < 150; step++) {
    isWatching = true
    if (random.chance(0.05)) {
      kv.sync()
      synced.commit = commits.length - 1
      explicitSyncs++
    } else random.pick([write, write, write, tick, finishSync])()
    await nextTurn()
    images.push(imageOf(path))

    isWatching = false
    const copy = newStore(tear(images.slice(synced.image), random))
    assert.throws(() => open(copy, { mode: 'reader' }), { code: 'store/not-found', message: /checkpoint/ })
    const recovered = open(copy, { durable: step % 10 === 0 })
    const commit = commits.lastIndexOf(contents(recovered))
    assert.ok(commit >= synced.commit, `step ${step}: resumed at commit ${commit}`)
    resumedAt.add(commit)
    // The list of free pages is intact too.
    for (let i = 0; i < 3; i++) recovered.write((tx) => tx.put('side', keyOf(i), random.bytes(2_900)))
    assert.ok(contents(recovered) === commits[commit])
    await recovered.close()
    rmSync(copy, { recursive: true })
  }
  assert.ok(resumedAt.size > explicitSyncs + 3, 'checkpoints in the background count too')
  finishSync()
  await kv.close()
})

test('a store that was closed keeps its last commit on another machine', async () => {
  const path = newStore()
  const model = memoryKeyValue()
  const kv = open(path)
  writeDrawn(createPrng(2), kv, model)
  await kv.close()
  const copy = open(newStore(imageOf(path)), { mode: 'reader' })
  assert.equal(contents(copy), contents(model))
  await copy.close()
})

test('a cache is empty after a power cut, and keeps its rows after a clean stop', async () => {
  const path = newStore()
  const model = memoryKeyValue()
  const kv = open(path, { isDisposable: true })
  writeDrawn(createPrng(2), kv, model)
  const unclean = imageOf(path)
  await kv.close()
  assert.notEqual(contents(model), '')
  for (const [image, expected] of [
    [unclean, ''],
    [imageOf(path), contents(model)],
  ] as const) {
    const copy = open(newStore(image), { isDisposable: true })
    assert.equal(contents(copy), expected)
    await copy.close()
  }
})

test('after a failed sync, writes stop and the store resumes from the checkpoint before it', async (t) => {
  const path = newStore()
  const model = memoryKeyValue()
  const random = createPrng(3)
  const kv = open(path)
  writeDrawn(random, kv, model)
  kv.sync()
  writeDrawn(random, kv)
  let syncs = 0
  interceptSyncs(
    t,
    () => assert.ok(syncs++ > 0, 'EIO'),
    (done) => done(),
  )
  for (const use of [() => kv.sync(), () => kv.sync(), () => writeDrawn(random, kv)])
    assert.throws(use, { code: 'store/not-writable', message: /EIO/ })
  await kv.close()
  const onRecovered = t.mock.fn()
  const again = open(path, { onRecovered })
  assert.deepEqual([contents(again), onRecovered.mock.callCount()], [contents(model), 1])
  await again.close()
})

test('below the disk floor, checkpoints do not use up the reserve for pruning', async (t) => {
  interceptSyncs(
    t,
    () => {},
    (done) => done(),
  )
  const path = newStore()
  const kv = open(path, { floorBytes: 2 ** 60 })
  for (let written = 0; written < 1.2 * storeLimits.pruningReserveBytes.value; written += 256 * PAGE_BYTES)
    kv.write((tx) => {
      for (let i = 0; i < 256; i++) tx.put('code', keyOf(i), new Uint8Array(2_900))
    }, 'reserve')
  await kv.close()
})

function flipBit(path: string, position: number): void {
  withFile(dataFile(path), 'r+', (file) =>
    writeSync(
      file,
      readAt(file, position, 1).map((byte) => byte ^ 1),
      0,
      1,
      position,
    ),
  )
}

for (const durable of [false, true])
  test(
    `no commit covers up damage to any page of an open store (durable: ${durable})`,
    WITH_CHECKSUMS,
    async (t) => {
      interceptSyncs(
        t,
        () => {},
        (done) => done(),
      )
      const original = newStore()
      const model = memoryKeyValue()
      const random = createPrng(4)
      const first = open(original, { durable })
      for (let i = 0; i < 10; i++) writeDrawn(random, first, model)
      await first.close()
      model.sync()
      const image = imageOf(original)
      const inPages = Array.from(
        { length: image.length / PAGE_BYTES },
        (_, page) => page * PAGE_BYTES + random.between(0, 60),
      )
      const inCommits = Array.from({ length: 34 }, (_, i) => (i & 1) * PAGE_BYTES + COMMIT.at + 8 * (i >> 1))
      let found = 0
      for (const position of [...inPages, ...inCommits]) {
        const path = newStore(image)
        const onDamage = t.mock.fn()
        const kv = open(path, { durable, onDamage })
        model.loseUnsynced()
        flipBit(path, position)
        try {
          for (let i = 0; i < 2; i++) writeDrawn(random, kv, model)
          assert.ok(contents(kv) === contents(model))
        } catch (error) {
          assert.equal(faultCode(error), 'store/damaged', `byte ${position}: ${error}`)
          assert.ok(onDamage.mock.callCount() > 0)
          found++
        }
        await kv.close()
        rmSync(path, { recursive: true })
      }
      assert.ok(found > 30, `only ${found} faults were found`)
    },
  )

/** Each takes its own path through lmdb's bindings, with its own handling of errors. */
const OPERATIONS: Record<keyof WriteTx, (tx: WriteTx, key: Uint8Array) => unknown> = {
  get: (tx, key) => tx.get('code', key)?.length,
  seek: (tx, key) => tx.seek('code', key)?.value.length,
  seekBefore: (tx, key) => tx.seekBefore('code', key)?.value.length,
  next: (tx, key) => [tx.seek('code', key)?.value.length, tx.next('code')?.value.length],
  put: (tx, key) => tx.put('code', key, key),
  insert: (tx, key) => tx.insert('code', key, key),
  append: (tx, key) => tx.append('code', key, key),
  remove: (tx, key) => tx.remove('code', key),
  clear: (tx) => tx.clear('code'),
}

for (const [name, operation] of Object.entries(OPERATIONS))
  test(`${name} is right or reports the damage, whichever page is damaged`, WITH_CHECKSUMS, async () => {
    const original = newStore()
    const keys = Array.from({ length: 30 }, (_, i) => keyOf(i))
    const first = open(original, { durable: true })
    first.write((tx) => keys.forEach((key, i) => i % 3 && tx.put('code', key, new Uint8Array(i * 100))))
    await first.close()
    const image = imageOf(original)
    const run = async (page?: number): Promise<unknown> => {
      const path = newStore(image)
      await using stack = new AsyncDisposableStack()
      const kv = stack.adopt(open(path, { durable: true }), (each) => each.close())
      if (page !== undefined) flipBit(path, page * PAGE_BYTES + 100)
      return kv.write((tx) => keys.map((key) => operation(tx, key)))
    }
    const expected = await run()
    let found = 0
    for (let page = 2; page < image.length / PAGE_BYTES; page++)
      await run(page).then(
        (outcome) => assert.deepEqual(outcome, expected, `page ${page}`),
        (error) => {
          assert.equal(faultCode(error), 'store/damaged', `page ${page}: ${error}`)
          found++
        },
      )
    assert.ok(found > 1, `only ${found} faults were found`)
  })

/** Every operation of an open store. */
const STORE_OPERATIONS: Record<Exclude<keyof LmdbKeyValue, 'pageCache'>, (kv: LmdbKeyValue) => unknown> = {
  read: (kv) => contents(kv),
  write: (kv) => kv.write((tx) => tx.put('code', keyOf(1), keyOf(1))),
  clear: (kv) => kv.clear('code'),
  sync: (kv) => kv.sync(),
  bytes: (kv) => kv.bytes('code'),
  reusableBytes: (kv) => kv.reusableBytes?.(),
  maintain: (kv) => kv.maintain(),
  close: (kv) => kv.close(),
}

for (const [name, operation] of Object.entries(STORE_OPERATIONS))
  test(
    `${name} fails only with damage that it reports, whichever field of a meta page is damaged`,
    WITH_CHECKSUMS,
    async (t) => {
      const original = newStore()
      const first = open(original, { durable: true })
      for (let i = 0; i < 3; i++) first.write((tx) => tx.put('code', keyOf(i), new Uint8Array(2_000)))
      await first.close()
      const image = imageOf(original)

      interceptSyncs(
        t,
        () => {},
        (done) => done(),
      )

      // Damage the fourth byte of a field, which makes a page count exceed the memory map.
      const positions = Array.from(
        { length: 34 },
        (_, i) => (i & 1) * PAGE_BYTES + COMMIT.at + 8 * (i >> 1) + 3,
      )
      const wrong: string[] = []
      for (const position of positions) {
        const path = newStore(image)
        const onDamage = t.mock.fn()
        const kv = open(path, { onDamage })
        flipBit(path, position)
        try {
          await operation(kv)
        } catch (error) {
          const isReported = faultCode(error) === 'store/damaged' && onDamage.mock.callCount() > 0
          if (!isReported) wrong.push(`byte ${position}: ${error}`)
        }
        await kv.close()
        rmSync(path, { recursive: true })
      }
      assert.deepEqual(wrong, [])
    },
  )

test('a long write does not copy a damaged row', WITH_CHECKSUMS, async () => {
  const path = newStore()
  const value = createPrng(5).bytes(32)
  const kv = open(path)
  kv.write((tx) => tx.put('code', keyOf(1), value))
  const copy = (): void =>
    kv.write((tx) => {
      tx.seek('code', keyOf(1))
      flipBit(path, imageOf(path).indexOf(value))
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
      tx.put('meta', keyOf(1), tx.seek('code', keyOf(1))?.value ?? value)
    })
  assert.throws(copy, { code: 'store/damaged' })
  await kv.close()
})

test('a long transaction checks a page again before it uses it again', WITH_CHECKSUMS, async () => {
  for (const method of ['get', 'seek', 'seekBefore'] as const) {
    const path = newStore()
    const value = createPrng(5).bytes(32)
    const kv = open(path)
    kv.write((tx) => [1, 2, 3].forEach((i) => tx.put('code', keyOf(i), value)))
    const tx = kv.read()
    assert.ok(tx[method]('code', keyOf(2)))
    flipBit(path, imageOf(path).indexOf(value))
    await sleep(50)
    assert.throws(() => tx[method]('code', keyOf(2)), { code: 'store/damaged' })
    tx.release()
    await kv.close()
  }
})
