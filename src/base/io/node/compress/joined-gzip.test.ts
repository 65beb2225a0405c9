import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { gunzipSync, gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { type ByteParts, sizeOf } from '#base/lib/bytes.ts'
import { markCached } from '#base/lib/cached-bytes.ts'
import { concatParts } from '#base/io/node/net/pieces.ts'
import { gzip, gzipFromCache } from './joined-gzip.ts'

const lengths = fc.oneof(fc.nat(3_000), fc.constantFrom(0, 1_023, 1_024, 65_535, 65_536, 300_000))
const drawnParts = fc
  .tuple(
    fc.constantFrom('text', 'bytes', 'noise', 'cached'),
    lengths,
    fc.string({ unit: 'binary', minLength: 1 }),
  )
  .map(([kind, length, pattern]) => {
    if (kind === 'text') return pattern.repeat(length / pattern.length)

    const bytes = kind === 'noise' ? randomBytes(length) : Buffer.alloc(length, pattern)
    if (kind === 'cached') markCached(bytes, () => {})
    return bytes
  })

function assertExpands(coded: ByteParts | undefined, body: ByteParts): void {
  assert.ok(gunzipSync(concatParts(coded ?? assert.fail('no result'))).equals(concatParts(body)))
}

test('gzip produces what zlib expands to the body, also with the same cached parts in another order', async () => {
  await fc.assert(
    fc.asyncProperty(fc.array(drawnParts, { maxLength: 8 }), async (parts) => {
      for (const body of [parts, [...parts.toReversed(), ...parts]]) {
        assertExpands(await gzip(body), body)
        const cached = gzipFromCache(body)
        if (cached !== undefined) assertExpands(cached, body)
      }
    }),
    { numRuns: 60 },
  )
})

test('gzip compresses a cached array once, and reports the memory of its blocks', async () => {
  const result = Buffer.from(JSON.stringify(Array.from({ length: 20_000 }, (_, i) => ({ index: i }))))
  const growths: number[] = []
  markCached(result, (bytes) => growths.push(bytes))
  const bodyOf = (id: number): ByteParts => [`{"id":${id},"result":`, result, '}']
  assert.equal(gzipFromCache(bodyOf(0)), undefined)

  const [first, second] = await Promise.all([gzip(bodyOf(1)), gzip(bodyOf(2))])
  assertExpands(second, bodyOf(2))
  assertExpands(gzipFromCache(bodyOf(3)), bodyOf(3))
  assert.equal(growths.length, 1)
  assert.ok(Math.abs((growths[0] as number) - sizeOf(first)) < 500)
  assert.ok(sizeOf(first) < gzipSync(result, { level: 1 }).length + 100)
})
