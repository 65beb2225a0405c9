import assert from 'node:assert/strict'
import { test } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { concatBytes } from '#base/lib/bytes.ts'
import { ZstdContext } from './zstd-context.ts'
import { createZstd } from './zstd.ts'

const zstd = createZstd()
const sample = (length: number): Uint8Array => Uint8Array.from({ length }, (_, i) => (i * i) % 251)

// Fails if a release of Node changes the handle, which would only make decompression slower.
test('ZstdContext decompresses frames with each length of header, one after another', () => {
  const context = new ZstdContext()
  for (const raw of [1, 255, 256, 9_000, 65_791, 65_792, 131_072, 40].map(sample))
    assert.deepEqual(context.tryDecompress(zstd.compress(raw), raw.length), raw)
})

test('ZstdContext leaves larger frames to the compressor', () => {
  const raw = sample(131_073)
  const packed = zstd.compress(raw)
  assert.equal(new ZstdContext().tryDecompress(packed, raw.length), undefined)
  assert.deepEqual(zstd.decompress('zstd', packed, raw.length), raw)
})

test('ZstdContext accepts only what a new context does, and a damaged frame does not affect the next', () => {
  const context = new ZstdContext()
  const raw = concatBytes(sample(30), new Uint8Array(300), sample(30))
  const packed = zstd.compress(raw)
  for (let at = 0; at < packed.length; at++) {
    assert.equal(context.tryDecompress(packed.subarray(0, at), raw.length), undefined)
    for (const bit of [1, 128]) {
      const damaged = packed.with(at, (packed[at] as number) ^ bit)
      const found = context.tryDecompress(damaged, raw.length)
      if (found !== undefined) assert.deepEqual(found, new Uint8Array(zstdDecompressSync(damaged)))
      assert.deepEqual(context.tryDecompress(packed, raw.length), raw)
    }
  }
  for (const length of [0, raw.length - 1, raw.length + 1]) {
    assert.equal(context.tryDecompress(packed, length), undefined)
    assert.deepEqual(context.tryDecompress(packed, raw.length), raw)
  }
})
