/** Trial reads of real files, whose pages are evicted from the kernel's cache. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { reading, type ReadTx, type Row } from '#base/io/storage/key-value.ts'
import { Trials, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { dataFile } from './data-file.ts'
import { openLmdb } from './key-value.ts'
import { isPatched } from './load.ts'
import { openForReading, pageCache, readRange } from './page-loader.ts'

const options = { skip: !isPatched && 'needs our build of LMDB' }
/** Unlike /tmp, this is on a disk. */
const PREFIX = '/var/tmp/drover-pages-'
const evict = (path: string) => execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0', 'status=none'])

async function untilWarm<T>(read: () => T, trials: Trials): Promise<T> {
  for (let left = 100; ; left--, trials.next())
    try {
      return pageCache.run(trials, read)
    } catch (error) {
      if (error !== WOULD_BLOCK || left === 0) throw error
      if (left % 2 === 0) await pageCache.loaded(trials)
      else pageCache.waitFor(trials)
    }
}

const textOf = (row: Row | undefined) => row && `${toHex(row.key)} ${toHex(row.value)}`
const READS: Record<string, (tx: ReadTx, key: Uint8Array) => unknown> = {
  get: (tx, key) => tx.get('code', key)?.slice(),
  seek: (tx, key) => textOf(tx.seek('code', Uint8Array.of(...key, 0))),
  seekBefore: (tx, key) => textOf(tx.seekBefore('code', key)),
  next: (tx, key) => (tx.seek('code', key), Array.from({ length: 12 }, () => textOf(tx.next('code')))),
}

test(
  'each kind of LMDB read misses cold pages without a page fault, and then returns the right rows',
  options,
  async () => {
    using dir = mkdtempDisposableSync(PREFIX)
    const random = createPrng(1)
    const keys = Array.from({ length: 3_000 }, () => random.bytes(100))
    const store = { path: dir.path, durable: true, access: 'random' } as const
    const writer = openLmdb({ ...store, mode: 'writer' })
    // The longest values have overflow pages.
    writer.write((tx) =>
      keys.forEach((key) => tx.put('code', key, random.bytes(random.pick([8, 400, 2_900])))),
    )
    await writer.close()
    for (const [name, read] of Object.entries(READS)) {
      evict(dataFile(dir.path))
      await sleep(300) // the module remembers for this long that a page was in memory
      const kv = openLmdb({ ...store, mode: 'reader' })
      const tx = kv.read()
      const wanted = Array.from({ length: 300 }, () => ({ key: random.pick(keys), trials: new Trials() }))
      const faultsBefore = process.resourceUsage().majorPageFault
      const found = await Promise.all(wanted.map(({ key, trials }) => untilWarm(() => read(tx, key), trials)))
      const faults = process.resourceUsage().majorPageFault - faultsBefore
      tx.release()
      assert.deepEqual(
        found,
        reading(kv, (warm) => wanted.map(({ key }) => read(warm, key))),
        name,
      )
      const misses = wanted.reduce((sum, { trials }) => sum + trials.totalMisses, 0)
      // The program's own pages can cause a few.
      assert.ok(misses > 100 && faults < 30, `${name}: ${misses} misses, ${faults} faults`)
      await kv.close()
    }
  },
)

test('a writer does not read the cold free pages that it reuses', options, async () => {
  using dir = mkdtempDisposableSync(PREFIX)
  const random = createPrng(1)
  const faults: number[] = []
  for (let round = 0; round < 2; round++) {
    const kv = openLmdb({
      path: dir.path,
      mode: 'writer',
      durable: false,
      isDisposable: true,
      access: 'random',
    })
    const before = process.resourceUsage().majorPageFault
    kv.write((tx) => Array.from({ length: 500 }, () => tx.put('code', random.bytes(8), random.bytes(2_900))))
    faults.push(process.resourceUsage().majorPageFault - before)
    kv.clear('code')
    for (let i = 0; i < 3; i++) kv.write((tx) => tx.put('meta', Uint8Array.of(1), Uint8Array.of(i)))
    await kv.close()
    evict(dataFile(dir.path))
  }
  assert.ok((faults[1] as number) < 50, `${faults.join(' and ')} faults`)
})

test('readRange misses cold ranges of a file, but not its end', options, async () => {
  using dir = mkdtempDisposableSync(PREFIX)
  const path = join(dir.path, 'chunk')
  const bytes = createPrng(1).bytes(4_000_000)
  writeFileSync(path, bytes, { flush: true })
  evict(path)
  await using file = await open(path)
  const trials = new Trials()
  for (let offset = bytes.length + 199_000; offset >= 0; offset -= 200_000) {
    const into = new Uint8Array(40_000)
    const length = await untilWarm(() => readRange(file.fd, offset, into), trials)
    assert.deepEqual(into.subarray(0, length), bytes.subarray(offset, offset + into.length))
  }
  assert.ok(trials.totalMisses > 0)
})

test(
  'opening a path that the kernel has not looked up misses once, also where it never caches that',
  options,
  async () => {
    for (const prefix of [PREFIX, '/dev/shm/drover-pages-']) {
      using dir = mkdtempDisposableSync(prefix)
      const path = join(dir.path, 'chunk')
      const all = [new Trials(), new Trials()] as const
      assert.equal(await untilWarm(() => openForReading(path), all[0]), undefined)
      writeFileSync(`${path}-new`, '')
      closeSync((await untilWarm(() => openForReading(`${path}-new`), all[1])) ?? assert.fail())
      assert.deepEqual(
        all.map(({ totalMisses }) => totalMisses),
        [1, 0],
        prefix,
      )
    }
  },
)

test('a worker can be terminated while its loads are in flight', options, async () => {
  await using file = await open(process.execPath)
  const source = `
    import { parentPort } from 'node:worker_threads'
    import { pageCache } from '${import.meta.resolve('./page-loader.ts')}'
    import { Trials } from '${import.meta.resolve('#base/io/storage/page-cache.ts')}'
    const ranges = Array.from({ length: 50_000 }, (_, offset) => ({ file: ${file.fd}, offset, length: 1e6 }))
    try { pageCache.run(new Trials(), () => pageCache.miss(ranges)) } catch { parentPort.postMessage(0) }`
  for (let i = 0; i < 3; i++) {
    const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(source)}`))
    await once(worker, 'message')
    assert.equal(await worker.terminate(), 1)
  }
})
