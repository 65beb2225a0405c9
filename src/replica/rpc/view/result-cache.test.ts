import assert from 'node:assert/strict'
import test from 'node:test'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import { indexBytesOf } from '#replica/rpc/methods/recent-changes.ts'
import { COMPUTE_CACHE_BYTES, createResultCache } from './result-cache.ts'

function cache(bytesMax: number) {
  const meter = createMeterRegistry()
  const results = createResultCache(bytesMax, meter)
  let made = 0
  /** Returns true on a cache miss. */
  const lookUp = (key: string, bytes = 800 - key.length): boolean => {
    const before = made
    results.get(key, () => (made++, new Uint8Array(bytes)))
    return made > before
  }
  const heldBytes = (): number => Number(/cache_size_bytes (\d+)/.exec(meter.render())?.[1])
  return { request: lookUp, heldBytes, meter, results }
}

test('ResultCache reuses cached entries and counts hits and misses', () => {
  const { request, meter } = cache(10_000)
  assert.deepEqual([request('a'), request('a'), request('b'), request('a')], [true, false, true, false])
  assert.match(meter.render(), /lookups_total\{outcome="hit"\} 2\n/)
  assert.match(meter.render(), /lookups_total\{outcome="miss"\} 2\n/)
})

test('ResultCache evicts the least recently used entry above its limit', () => {
  const { request, heldBytes } = cache(4_000) // four entries of a thousand bytes
  for (const key of ['a', 'b', 'c', 'd']) assert.ok(request(key))
  assert.ok(!request('a'))
  assert.ok(request('e'), 'the fifth entry evicts b')
  assert.equal(heldBytes(), 4_000)
  assert.deepEqual([request('a'), request('c'), request('d'), request('e')], [false, false, false, false])
  assert.ok(request('b'))
})

test('ResultCache counts key length against its limit', () => {
  const { request, heldBytes } = cache(4_000)
  const keys = ['a', 'b', 'c', 'd', 'e'].map((char) => char.repeat(790))
  for (const key of keys) request(key, 10)
  assert.equal(heldBytes(), 4_000)
  assert.ok(request(keys[0] as string, 10), 'the fifth entry evicted the first')
})

test('ResultCache skips oversized entries, and caches nothing at zero capacity', () => {
  const { request, heldBytes, results } = cache(4_000)
  assert.deepEqual([request('large', 900), request('large', 900)], [true, true])
  assert.ok(request('small'))
  assert.equal(heldBytes(), 1_000)
  const none = cache(0)
  assert.deepEqual([none.request('a'), none.request('a')], [true, true])
  assert.equal(
    results.get('absent', () => undefined),
    undefined,
  )
})

test('ResultCache counts the compressed form of JSON against its limit, while it has the entry', () => {
  const { request, heldBytes, results } = cache(4_000)
  const [evicted, kept] = ['x', 'y'].map((key) => {
    const json = new Uint8Array(799)
    results.set(key, { json })
    return cacheMarkOf(json)
  })
  for (const key of ['a', 'b', 'c']) request(key)

  evicted?.onGrowth(300)
  assert.equal(heldBytes(), 4_000)
  kept?.onGrowth(300)
  assert.equal(heldBytes(), 3_300)
})

test('ResultCache has an index built at every second miss if it fits, and counts no lookup for that', () => {
  const { results, meter } = cache(4_000)
  const fourMisses = (bytes: number): boolean[] => [1, 2, 3, 4].map(() => results.shouldIndex('a', bytes))
  assert.deepEqual(fourMisses(700), [false, true, false, true])
  assert.deepEqual(fourMisses(1_000), [false, false, false, false])
  assert.doesNotMatch(meter.render(), /lookups_total\{.*\} [1-9]/)
})

test("a compute thread's cache holds the index of 2,000 transactions that change seven keys each", () => {
  const { results, request } = cache(COMPUTE_CACHE_BYTES)
  const heldBytes = indexBytesOf({ keys: { length: 7 * 2_000 }, cleared: [] })
  results.set('index', { heldBytes })
  assert.ok(!request('index'))
})
