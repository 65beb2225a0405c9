import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { NodeCache, NodeTable } from './node-table.ts'

test('NodeTable agrees with a Map, also for hashes that begin alike and entries larger than a slab', () => {
  const prng = createPrng('table')
  const table = new NodeTable()
  const twin = new Map<string, Uint8Array>()
  // Use few different starts, of which the last has the highest key.
  const hashes = Array.from({ length: 400 }, () =>
    prng.bytes(32).fill(prng.pick([0, 1, 0xff]), 0, prng.pick([4, 31])),
  )

  for (const hash of hashes.slice(0, 300)) {
    const bytes = new Uint8Array(prng.chance(0.02) ? 200_000 : prng.between(0, 600)).fill(twin.size)
    table.add(hash, bytes)
    twin.getOrInsert(toHex(hash), bytes)
  }
  for (const hash of hashes) assert.deepEqual(table.get(hash), twin.get(toHex(hash)))
})

test('NodeCache drops its oldest nodes, and keeps the newest', () => {
  const prng = createPrng('cache')
  const cache = new NodeCache(100_000)
  const hashes = Array.from({ length: 1_000 }, () => prng.bytes(32))
  for (const hash of hashes) cache.add(hash, new Uint8Array(500))

  const kept = hashes.filter((hash) => cache.get(hash) !== undefined)
  assert.deepEqual(kept, hashes.slice(-kept.length))
  assert.ok(kept.length >= 80 && kept.length <= 200, `${kept.length} nodes`)
})
