import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { silent } from '#base/io/logger.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openScope } from '#base/lib/scope.ts'
import { DurableHead } from './durable-head.ts'

function headAt(position: number) {
  const block = { number: position, hash: '0x01' as BlockHash }
  return { feed: 'a/1', position, head: block, safe: block, finalized: block }
}

test('DurableHead restores the latest head of a feed, or the one before if any byte of it is damaged', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-'))
  await using scope = openScope('test')
  const open = () =>
    DurableHead.open({
      disk: createDisk(dir.path),

      clock: createVirtualClock(),
      log: silent,
      scope,
    })
  const first = await open()
  for (const position of [1, 2, 3, 1])
    await new Promise<void>((resolve) => first.save(headAt(position), resolve))
  const second = await open()
  assert.deepEqual([second.restored('a/1'), second.restored('b/1')], [headAt(3), undefined])
  const path = join(dir.path, 'served-head.1')
  const bytes = readFileSync(path)
  for (const [at, byte] of bytes.subarray(0, bytes.indexOf(0) + 1).entries()) {
    writeFileSync(path, bytes.with(at, byte ^ 1))
    assert.deepEqual((await open()).restored('a/1'), headAt(2))
  }
})

test('DurableHead waits for the sync, but only once for a disk that hangs', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-'))
  await using scope = openScope('test')
  const real = createDisk(dir.path)
  const clock = createVirtualClock()
  const synced = Promise.withResolvers<void>()
  const disk: Disk = {
    ...real,
    open: async (name) => ({ ...(await real.open(name)), write: async () => {}, sync: () => synced.promise }),
  }
  const durable = await DurableHead.open({ disk, clock, log: silent, scope })
  scope.defer(synced.resolve)
  const served: number[] = []
  durable.save(headAt(1), () => served.push(1))
  await clock.advance(99)
  assert.equal(served.length, 0)
  await clock.advance(1)
  durable.save(headAt(2), () => served.push(2))
  assert.deepEqual(served, [1, 2])
})

test('DurableHead saves a higher node head although it has an earlier position', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-'))
  await using scope = openScope('test')
  const deps = { disk: createDisk(dir.path), clock: createVirtualClock(), log: silent, scope }
  const durable = await DurableHead.open(deps)
  for (const head of [headAt(3), { ...headAt(6), position: 0, step: 6 }])
    await new Promise<void>((resolve) => durable.save(head, resolve))
  assert.equal((await DurableHead.open(deps)).restored('a/1')?.head.number, 6)
})
