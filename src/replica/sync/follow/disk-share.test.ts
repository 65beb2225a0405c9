import assert from 'node:assert/strict'
import test from 'node:test'
import { defaultBlockBytesMax } from '#replica/backfill/options.ts'
import { fitToDisk } from './disk-share.ts'
import { sizeLimitOf } from '#store/sealed/window.ts'

const GB = 1e9
const MONTH = { kind: 'time', seconds: 30 * 86_400 } as const

/** A volume with stores whose files never shrink. */
function volume(roomBytes: number, count: number) {
  const disk = { spareBytes: roomBytes }
  let nowMs = 0
  const clock = { nowMs: () => nowMs }
  const stores = Array.from({ length: count }, () => {
    const sizes = { bytes: 0, fileBytes: 0 }
    let lastedMs = 0
    const start = () =>
      fitToDisk(MONTH, {
        clock,
        blockBytes: () => sizes.bytes,
        spareBytes: () => disk.spareBytes,
        shortage: { lastedMs, record: async (ms) => void (lastedMs = ms) },
      })
    return Object.assign(sizes, { start, window: start() })
  })

  /** Restarts the replicas after a day. */
  const restart = (): void => {
    nowMs += 86_400_000
    for (const store of stores) store.window = store.start()
  }

  /** Gives each store this many gigabytes of new blocks, in steps, and prunes it after each. */
  const follow = (gigabytes: number, hoursPerStep = 6): void => {
    for (let step = 0; step < 10 * gigabytes; step++, nowMs += hoursPerStep * 3_600_000)
      for (const store of stores) {
        store.bytes += GB / 10
        disk.spareBytes -= Math.max(0, store.bytes - store.fileBytes)
        store.fileBytes = Math.max(store.fileBytes, store.bytes)
        store.bytes = Math.min(store.bytes, sizeLimitOf(store.window()) ?? Infinity)
      }
  }
  const sizes = (): number[] => stores.map(({ bytes }) => Math.round(bytes / GB))
  const areLimited = (): unknown[] => stores.map(({ window }) => window().isLimitedByDisk)
  return { disk, follow, restart, sizes, areLimited }
}

test('fitToDisk gives the stores of a volume equal shares, and leaves one more free', () => {
  for (const count of [1, 2, 5]) {
    const { disk, follow, sizes, areLimited } = volume(300 * GB, count)
    follow(670)
    const share = defaultBlockBytesMax(300 * GB, count) / GB
    assert.deepEqual(sizes(), Array(count).fill(share))
    assert.deepEqual(areLimited(), Array(count).fill(true))
    assert.ok(disk.spareBytes > 0.95 * share * GB)
  }
})

test('fitToDisk leaves a history alone that has room', () => {
  const { follow, sizes, areLimited } = volume(100 * GB, 1)
  follow(39)
  assert.deepEqual([sizes(), areLimited()], [[39], [false]])
})

test('fitToDisk keeps the size of a history while others fill the disk, and lets it grow afterwards', () => {
  const { disk, follow, sizes, areLimited } = volume(100 * GB, 1)
  follow(30)
  disk.spareBytes -= 75 * GB
  follow(30)
  assert.deepEqual([sizes(), areLimited()], [[30], [true]])

  disk.spareBytes += 75 * GB
  follow(10)
  assert.deepEqual([sizes(), areLimited()], [[40], [false]])
})

test('fitToDisk deletes nothing while others take most of the space for a few hours', () => {
  const { disk, follow, sizes, areLimited } = volume(100 * GB, 1)
  follow(12, 0.1)
  disk.spareBytes = 10 * GB
  follow(5, 0.1)
  assert.deepEqual([sizes(), areLimited()], [[17], [false]])

  follow(5, 0.1)
  assert.deepEqual([sizes(), areLimited()], [[18], [true]])
})

test('fitToDisk neither ends nor repeats its wait at a restart', () => {
  const { disk, follow, restart, sizes, areLimited } = volume(100 * GB, 1)
  follow(12, 0.1)
  disk.spareBytes = 10 * GB
  follow(2, 0.1)
  restart()
  follow(3, 0.1)
  assert.deepEqual([sizes(), areLimited()], [[17], [false]])

  for (let i = 0; i < 5; i++) {
    restart()
    follow(1, 0.1)
  }
  assert.deepEqual([sizes(), areLimited()], [[19], [true]])
})

test('fitToDisk waits again for a shortage that follows one that has passed', () => {
  const { disk, follow, restart, sizes } = volume(100 * GB, 1)
  follow(12, 0.1)
  for (const spareBytes of [10 * GB, 80 * GB, 10 * GB]) {
    disk.spareBytes = spareBytes
    restart()
    follow(4, 0.1)
  }
  assert.deepEqual(sizes(), [24])
})
