import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { reading } from '#base/io/storage/key-value.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { dataFile, PAGE_BYTES } from './data-file.ts'
import { openLmdb } from './key-value.ts'
import { isPatched, lmdb } from './load.ts'
import { mapSizeFor } from './map-size.ts'
import { openReserve } from './reserve.ts'

const directory = mkdtempSync(join(tmpdir(), 'drover-lmdb-'))
after(() => rmSync(directory, { recursive: true }))

const code = (open: () => unknown): string | undefined => {
  try {
    open()
    return 'opened'
  } catch (error) {
    return faultCode(error) ?? String(error)
  }
}

test('openLmdb rejects a path that is a file, and the error includes the path', () => {
  const path = join(directory, 'file')
  writeFileSync(path, 'not a store')
  assert.equal(
    code(() => openLmdb({ path, mode: 'writer', durable: false })),
    'store/not-a-directory',
  )
  assert.equal(
    code(() => openLmdb({ path, mode: 'reader', durable: false })),
    'store/not-a-directory',
  )
  assert.equal(
    code(() => openLmdb({ path: join(path, 'below'), mode: 'writer', durable: false })),
    'store/not-a-directory',
  )
})

test('openLmdb does not blame another release for a store whose tables are still being created', async () => {
  for (const [hasRow, expected] of [
    [false, 'store/not-found'],
    [true, 'store/schema'],
  ] as const) {
    const path = join(directory, `some-tables-${hasRow}`)
    const root = lmdb.open({ path, noSubdir: false, pageSize: PAGE_BYTES })
    const table = root.openDB({ name: 'accounts' })
    if (hasRow) table.putSync('key', 'value')
    await root.close()
    assert.equal(
      code(() => openLmdb({ path, mode: 'reader', durable: false })),
      expected,
    )
  }
})

test('openLmdb disables read-ahead for random access, however small the file is', async (t) => {
  if (process.platform !== 'linux') return t.skip('only Linux reports how a file is mapped')
  const path = join(directory, 'pages')
  /** Checks the mapping's VmFlags for `rr`, Linux's flag for random reads. */
  const isReadAtRandom = (): boolean => {
    const maps = readFileSync('/proc/self/smaps', 'utf8').split(/^(?=[0-9a-f]+-[0-9a-f]+ )/m)
    const flags = maps.filter((map) => map.includes(join(path, 'data.mdb'))).map((map) => /\brr\b/.test(map))
    assert.ok(flags.length > 0 && new Set(flags).size === 1)
    return flags[0] as boolean
  }
  for (const access of ['random', 'random', undefined] as const) {
    const kv = openLmdb({ path, mode: 'writer', durable: false, ...(access && { access }) })
    kv.write((tx) => tx.put('accounts', new Uint8Array(20), new Uint8Array(9)))
    assert.equal(isReadAtRandom(), access === 'random')
    await kv.close()
  }
})

test('openLmdb in reader mode does not create a missing store', () => {
  const path = join(directory, 'nothing')
  assert.equal(
    code(() => openLmdb({ path, mode: 'reader', durable: false })),
    'store/not-found',
  )
})

test('openLmdb reports an unreadable file as damaged and releases its lock', () => {
  const path = join(directory, 'damaged')
  mkdirSync(path)
  writeFileSync(join(path, 'data.mdb'), new Uint8Array(16_384).fill(7))
  for (let i = 0; i < 2; i++) {
    assert.equal(
      code(() => openLmdb({ path, mode: 'writer', durable: false })),
      'store/damaged',
    )
  }
})

test('openLmdb rejects a second writer until the first has closed the store', async () => {
  const path = join(directory, 'held')
  const first = openLmdb({ path, mode: 'writer', durable: false })
  assert.equal(
    code(() => openLmdb({ path, mode: 'writer', durable: false })),
    'store/locked',
  )
  await first.close()
  await openLmdb({ path, mode: 'writer', durable: false }).close()
})

test('openLmdb takes over the lock of a dead writer', async () => {
  const path = join(directory, 'dead')
  const child = spawn(process.execPath, ['-e', ''])
  await new Promise((resolve) => child.on('exit', resolve))
  mkdirSync(path)
  writeFileSync(join(path, 'writer.lock'), JSON.stringify({ pid: child.pid, started: '1' }))
  await openLmdb({ path, mode: 'writer', durable: false }).close()
  // Our own pid with another start time: the system has reused the pid.
  writeFileSync(join(path, 'writer.lock'), JSON.stringify({ pid: process.pid, started: '1' }))
  await openLmdb({ path, mode: 'writer', durable: false }).close()
})

test('rows persist after the store is closed and reopened', async () => {
  const path = join(directory, 'again')
  for (const durable of [false, true]) {
    const written = openLmdb({ path, mode: 'writer', durable })
    written.write((tx) => tx.put('meta', utf8('a'), utf8(String(durable))))
    await written.close()
    const read = openLmdb({ path, mode: 'reader', durable })
    const tx = read.read()
    assert.deepEqual(Uint8Array.from(tx.get('meta', utf8('a')) ?? []), utf8(String(durable)))
    tx.release()
    assert.equal(read.maintain(), 0)
    await read.close()
  }
})

test('renewing the disk reserve does not overwrite a transaction that outgrew it', async () => {
  const path = join(directory, 'large')
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  const key = (i: number): Uint8Array => Uint8Array.of(i >>> 8, i)
  const rows = 10_000
  kv.write((tx) => tx.put('meta', utf8('a'), utf8('small')))
  kv.write((tx) => {
    for (let i = 0; i < rows; i++) tx.put('bodies', key(i), new Uint8Array(1_800).fill(i))
  })
  kv.write((tx) => tx.put('meta', utf8('a'), utf8('small again')))
  const tx = kv.read()
  for (let i = 0; i < rows; i++) assert.equal(tx.get('bodies', key(i))?.[1_799], i & 255)
  tx.release()
  await kv.close()
})

test('a transaction that outgrows the reserve is rolled back before the disk is full', async () => {
  const path = join(directory, 'outgrows')
  mkdirSync(path)
  const file = join(path, 'data')
  writeFileSync(file, '')
  let free = 100 << 20
  let looks = 0
  const reserve = openReserve(file, () => {
    looks++
    return (free -= 2 << 20)
  })
  reserve.ensure(0)
  const rows = (): void => {
    for (let row = 0; row < 30_000; row++) reserve.row()
  }
  assert.equal(code(rows), 'store/disk-low')
  assert.ok(looks > 30)
  free = Number.MAX_SAFE_INTEGER
  reserve.ensure(0)
  rows()
  reserve.close()
})

test('the disk reserve throws a fault before the transaction if the disk is full', () => {
  // Every write to /dev/full fails with ENOSPC, as on a full disk.
  const reserve = openReserve('/dev/full')
  assert.equal(
    code(() => reserve.ensure(4_096)),
    'store/disk-low',
  )
  reserve.close()
})

const TIB = 2 ** 40

test('mapSizeFor lets the disk fill up first, and leaves room for a store of any size', () => {
  for (let diskBytes = 2 ** 30; diskBytes < 14.9 * TIB; diskBytes *= 1.07)
    for (const share of [0, 0.5, 1])
      assert.ok(mapSizeFor(share * diskBytes, diskBytes) * (255 / 256) > diskBytes, `${diskBytes} bytes`)
  // Some network file systems report no capacity, and others 8 EiB.
  assert.deepEqual([mapSizeFor(0, 0), mapSizeFor(0, 2 ** 63)], [TIB, 15 * TIB])
  assert.equal(mapSizeFor(19.8 * TIB, 30 * TIB), 21 * TIB)
})

test('mapSizeFor takes an eighth of a small address space, and more once the store needs it', () => {
  const GIB = 2 ** 30
  assert.equal(mapSizeFor(0, 2 * TIB, 512 * GIB), 64 * GIB)
  assert.equal(mapSizeFor(64 * GIB, 2 * TIB, 512 * GIB), 128 * GIB)
  assert.equal(mapSizeFor(0, 2 ** 63, 128 * TIB), 15 * TIB)
})

test('a transaction that outgrows the memory map fails, and the store stays usable', async () => {
  for (const durable of [true, false]) {
    const path = join(directory, `outgrown-${durable}`)
    const kv = openLmdb({ path, mode: 'writer', durable, mapBytes: 16 << 20 })
    const write = (rows: number): void =>
      kv.write((tx) => {
        for (let i = 0; i < rows; i++) tx.put('code', utf8(`${1e6 + i}`), new Uint8Array(1_800))
      })
    assert.throws(() => write(20_000), { code: 'store/disk-low', message: /--map-size/ })
    write(1)
    assert.equal(kv.bytes('code'), 4_096)
    await kv.close()
  }
})

test('one process can write three stores with the largest memory map', async () => {
  const options = { mode: 'writer', durable: false, mapBytes: mapSizeFor(0, 2 ** 63) } as const
  const stores = [1, 2, 3].map((i) => openLmdb({ ...options, path: join(directory, `largest-${i}`) }))
  for (const kv of stores) {
    kv.write((tx) => tx.put('code', utf8('key'), utf8('value')))
    const tx = kv.read()
    assert.deepEqual(tx.get('code', utf8('key')), utf8('value'))
    tx.release()
  }
  for (const kv of stores) await kv.close()
})

test('writes stop before the memory map is full, and resume with a larger map', async () => {
  const mapStepBytes = 16 << 20
  const options = {
    path: join(directory, 'map'),
    mode: 'writer',
    durable: false,
    isDisposable: true,
  } as const
  let rows = 0
  for (const steps of [1, 2]) {
    const kv = openLmdb({ ...options, mapBytes: steps * mapStepBytes })
    const fill = (): void => {
      while (rows < 40_000)
        kv.write((tx) => {
          for (let i = 0; i < 8; i++) tx.put('code', utf8(`${1e6 + rows++}`), new Uint8Array(1_800))
        })
    }
    assert.throws(fill, { code: 'store/disk-low', message: /restart/ })
    assert.ok(kv.bytes('code') > (steps - 0.5) * mapStepBytes)
    await kv.close()
    assert.ok(
      statSync(join(options.path, 'data.mdb')).size < (steps + 1) * mapStepBytes,
      'lmdb did not remap',
    )
  }
})

test('only the optimised build of lmdb is loaded, on the platform that has one', () => {
  const { sharedObjects } = process.report.getReport() as { sharedObjects: string[] }
  const builds = sharedObjects.filter((path) => /\/(vendor\/|@)lmdb\/.*\.node$/.test(path))
  assert.deepEqual(
    builds.map((path) => path.includes('/vendor/lmdb/')),
    [process.platform === 'linux' && ['x64', 'arm64'].includes(process.arch)],
  )
  assert.equal(process.env['LMDB_PREBUILD'], undefined)
})

test('a reader pins no pages once it is released', async () => {
  const path = join(directory, 'released')
  const kv = openLmdb({ path, mode: 'writer', durable: true })
  kv.read().release()
  const other = lmdb.open({ path, noSubdir: false, pageSize: PAGE_BYTES })
  assert.doesNotMatch(other.readerList(), / \d+$/m, 'no reader has a transaction id')
  await other.close()
  await kv.close()
})

test('references to pages stay valid while a deep tree splits, merges and is cleared', async (t) => {
  for (const durable of [true, false]) {
    const kv = openLmdb({
      path: join(directory, `deep-${durable}`),
      mode: 'writer',
      durable,
      mapBytes: 256 << 20,
    })
    t.after(() => kv.close())
    const random = createPrng(1)
    const expected = new Map<number, number>()
    // Long keys of several lengths give few children to a branch page, and make it split when a key is replaced.
    const keyOf = (id: number) =>
      Buffer.from(
        String(id)
          .padStart(4, '0')
          .padEnd(40 + ((id * 97) % 440), 'x'),
      )
    for (let round = 0; round < 60; round++) {
      kv.write((tx) => {
        for (let i = random.pick([1, 30, 2_000]); i > 0; i--) {
          const id = random.between(0, 2_999)
          const length = random.pick([1, 300, 2_900])
          if (random.chance(round % 20 < 10 ? 0.9 : 0.02)) {
            tx.put('logs', keyOf(id), new Uint8Array(length))
            expected.set(id, length)
          } else assert.equal(tx.remove('logs', keyOf(id)), expected.delete(id))
        }
      })
      if (round % 25 === 24) {
        kv.clear('logs')
        kv.sync() // the last checkpoint keeps its pages from being reused
        expected.clear()
      }
      const found = new Map<number, number>()
      reading(kv, (tx) => {
        for (let row = tx.seek('logs', Uint8Array.of(0)); row; row = tx.next('logs'))
          found.set(Number.parseInt(Buffer.from(row.key).toString(), 10), row.value.length)
      })
      assert.deepEqual(found, expected, `round ${round}`)
    }
  }
})

test('a store without page checksums is refused with a remedy, and left as it is', {
  skip: !isPatched,
}, () => {
  const path = join(directory, 'unchecked')
  // Another process gets the package's own binary, which writes no checksums.
  const script = "require('lmdb').open({ path: process.argv[1], noSubdir: false }).putSync('a', 1)"
  execFileSync(process.execPath, ['-e', script, path], { cwd: import.meta.dirname })
  const bytes = readFileSync(dataFile(path))
  assert.throws(() => openLmdb({ path, mode: 'writer', durable: false }), {
    code: 'store/schema',
    message: /start its replica or master/,
  })
  assert.ok(readFileSync(dataFile(path)).equals(bytes))
})
