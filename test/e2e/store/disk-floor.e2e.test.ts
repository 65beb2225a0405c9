/** Each kind of writer below its floor, copies that share a volume, and the size limit of fetched state. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { checkDiskSpace, defaultFloorBeside } from '#cli/doctor/disk-space.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { bytesToReach, claimedBytes, createSpaceClaim, freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { directoryBytes } from '#base/io/node/process/usage.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { type FetchedValue, openBaseStore } from '#store/base-state/base.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import { createFloorCheck } from '#store/lmdb/reserve.ts'
import { openLineFile } from '#base/telemetry/node/line-file.ts'
import { mountSmallDisk, smallDisksMissing } from '#test/support/small-disk.ts'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { checkMachineResources } from '#cli/doctor/machine.ts'
import { Replica, World } from '#replica/state-sync/testing/world.ts'

const MIB = 2 ** 20
const LOW = { code: 'store/disk-low' }
const skip = smallDisksMissing() ?? false
const random = (length: number) => new Uint8Array(randomBytes(length))

function directory(t: TestContext, megabytes?: number): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-floor-'))
  const disk = megabytes === undefined ? undefined : mountSmallDisk(dir, megabytes)
  t.after(() => {
    disk?.unmount()
    rmSync(dir, { recursive: true })
  })
  return dir
}

for (const durable of [true, false])
  test(`a ${durable ? 'durable' : 'mapped'} store grows until the floor, and can then be pruned`, {
    skip,
  }, async (t) => {
    const path = directory(t, 48)
    const kv = openLmdb({ path, mode: 'writer', durable, floorBytes: 32 * MIB })
    const keys = Array.from({ length: 20_000 }, () => random(8))
    try {
      assert.throws(() => keys.forEach((key) => kv.write((tx) => tx.put('code', key, random(3_000)))), LOW)
      assert.equal(Math.round(freeDiskBytes(path) / MIB), 32)
      kv.write((tx) => keys.forEach((key) => tx.remove('code', key)), 'reserve')
      assert.equal(
        reading(kv, (tx) => tx.seek('code', new Uint8Array(1))),
        undefined,
      )
    } finally {
      await kv.close()
    }
  })

test('the reserve of a store is bounded', () => {
  const check = createFloorCheck(tmpdir(), Infinity)
  check(MIB, 'reserve')
  check(MIB + storeLimits.pruningReserveBytes.value, 'reserve')
  assert.throws(() => check(2 * MIB + storeLimits.pruningReserveBytes.value, 'reserve'), LOW)
})

test('below the floor, a log can be created and removed, but does not grow', async (t) => {
  const disk = createDisk(directory(t), Infinity)
  const file = await disk.open('segment')
  await file.write(0, [random(64)])
  await assert.rejects(file.write(64, [random(4_096)]), { code: 'disk/full', message: /--min-free-disk/ })
  await file.close()
  await disk.remove('segment')
})

test('below the floor, the audit log counts the lines that it drops', async (t) => {
  const path = join(directory(t), 'audit')
  let lost = 0
  const limits = { bytesMax: MIB, queuedBytesMax: MIB, floorBytes: Infinity }
  const file = await openLineFile(path, { ...limits, onWritten() {}, onLost: (lines) => (lost += lines) })
  file.append('line\n')
  await file.flushed()
  assert.deepEqual([lost, readFileSync(path, 'utf8')], [1, ''])
})

test("a copy counts another process's claim on its volume, until that process dies", { skip }, async (t) => {
  const dir = directory(t, 100)
  const elsewhere = directory(t, 100)
  const code = `import { createSpaceClaim } from '${import.meta.resolve('#base/io/node/disk/free-space.ts')}'
    createSpaceClaim('${dir}/r1', 0).hold(${50 * MIB}); console.log(); process.stdin.resume()`
  const other = spawn(process.execPath, ['--input-type=module', '-e', code])
  t.after(() => other.kill())
  await once(other.stdout, 'data')
  const claim = createSpaceClaim(join(dir, 'r2'), 10 * MIB)
  claim.check(40 * MIB)
  assert.throws(() => claim.hold(41 * MIB), LOW)
  assert.deepEqual([dir, elsewhere].map(claimedBytes), [50 * MIB, 0])
  other.kill('SIGKILL')
  await once(other, 'exit')
  for (const bytes of [90 * MIB, 80 * MIB, 0]) {
    claim.hold(bytes)
    assert.equal(claimedBytes(dir), bytes)
  }
  t.mock.timers.enable({ apis: ['setTimeout'] })
  claim.hold(MIB)
  t.mock.timers.runAll()
  assert.equal(claimedBytes(dir), 0, 'a claim expires')
})

test('doctor says what the free space is enough for', { skip }, (t) => {
  const path = directory(t, 100)
  const finding = (floorMib: number, copies: number): string => {
    const { status, text } = checkDiskSpace({ path, freeDiskBytesMin: floorMib * MIB, copies }, 50 * MIB)
    return `${status} ${text}`
  }
  assert.match(finding(10, 1), /^ok/)
  assert.match(finding(10, 2), /^limited .*2 replicas need.*on demand/)
  assert.match(finding(101, 0), /^limited .*pause/)
  assert.match(finding(201, 0), /^failed .*no blocks/)
  assert.partialDeepStrictEqual(checkDiskSpace({ path, freeDiskBytesMin: Infinity, copies: 0 }, 0), LOW)
})

test('fetched state stays within its limit, and bytecode is evicted whole', async (t) => {
  const path = directory(t)
  const kv = openLmdb({ path, mode: 'writer', durable: false, isDisposable: true })
  const base = openBaseStore(kv, 4 * MIB)
  const first = '0x01' as BlockHash
  const codes: Extract<FetchedValue, { kind: 'code' }>[] = []
  for (let round = 0; round < 1_000; round++) {
    const code = { kind: 'code', hash: random(32), code: random(1 + ((round * 7_919) % 24_000)) } as const
    const keys = Array.from({ length: 40 }, (): FetchedValue[] => [
      { kind: 'account', address: random(20), account: undefined },
      { kind: 'slot', address: random(20), slot: random(32), value: random(32) },
    ])
    codes.push(code)
    base.insert(first, [code, ...keys.flat()])
    assert.ok(kv.bytes('accounts') + kv.bytes('storage') + kv.bytes('code') <= 4 * MIB)
    if (round % 20 < 19) continue
    const reader = base.reader(first)
    const kept = codes.filter(({ hash }) => reader.code(hash) !== undefined)
    for (const { hash, code } of kept) assert.deepEqual(reader.code(hash)?.slice(), code)
    reader.release()
    const hashes = new Set<string>()
    reading(kv, (tx) => {
      for (let row = tx.seek('code', new Uint8Array(1)); row; row = tx.next('code'))
        hashes.add(row.key.subarray(0, 32).join())
    })
    assert.ok(kept.length > 10)
    assert.equal(hashes.size, kept.length)
  }
  await kv.close()
  assert.ok((await directoryBytes(path)) < 7 * MIB + storeLimits.diskReserveBytes.value)
})

test('a copy fits into the pages that an earlier one has left', { skip }, async (t) => {
  const path = directory(t, 48)
  const kv = openLmdb({ path, mode: 'writer', durable: true, floorBytes: 8 * MIB })
  const claim = createSpaceClaim(path, 8 * MIB, () => kv.reusableBytes?.())
  try {
    for (let round = 0; round < 3; round++) {
      claim.check(30 * MIB)
      for (let left = 30; left > 0; left--) {
        claim.hold(left * MIB)
        kv.write((tx) => {
          for (let i = 0; i < 256; i++) tx.put('code', Uint8Array.of(left, i), random(3_000))
        })
      }
      claim.hold(0)
      assert.throws(() => claim.check(30 * MIB), LOW)
      kv.clear('code')
    }
  } finally {
    await kv.close()
  }
})

test('a trie can be turned on and off below the floor', async (t) => {
  const kv = openLmdb({ path: directory(t), mode: 'writer', durable: false })
  let check = createFloorCheck(tmpdir(), 0)
  const write: typeof kv.write = (change, space) => (check(0, space), kv.write(change))
  const { store } = new Replica(new World(0), { kv: { ...kv, write } })
  check = createFloorCheck(tmpdir(), Infinity)
  store.rebuildTrie()
  store.dropTrie()
  assert.equal(store.trieStatus().kind, 'none')
  await kv.close()
})

test("doctor counts what a replica's and a master's directories still lack", { skip }, async (t) => {
  const dir = directory(t, 300)
  mkdirSync(join(dir, 'replica'))
  writeFileSync(join(dir, 'replica/data'), random(MIB))
  assert.equal(await bytesToReach(join(dir, 'replica'), 3 * MIB), 2 * MIB)
  const file = parseClusterFile(
    `{ cluster: eu, chain: mainnet, datadir: ${dir}, minFreeDisk: 0, secretFile: secret, master: { client: geth.ipc }, feed: { embedded: a },
      machines: { a: { address: 127.0.0.1, roles: [replica, gateway] }, b: { address: 127.0.0.2, roles: [master] } } }`,
    { path: join(dir, 'drover.yaml'), environment: {} },
  )
  const [a, b] = await Promise.all(file.machines.map((machine) => checkMachineResources(machine, file)))
  assert.match(JSON.stringify(a), /a replica needs 132/)
  assert.match(JSON.stringify(b), /for the master to have a local store/)
})

test("the default floor is low only where the node's data is known to be safe", { skip }, (t) => {
  const node = directory(t, 100)
  const small = directory(t, 10)
  const isLow = (path: string): boolean => defaultFloorBeside(`ipc:${node}/geth.ipc`, path, MIB) !== MIB
  assert.ok(!isLow(small), 'a socket alone does not show where the data is')
  mkdirSync(join(node, 'geth/chaindata/ancient'), { recursive: true })
  assert.deepEqual([small, join(node, 'cluster')].map(isLow), [true, false])
})
