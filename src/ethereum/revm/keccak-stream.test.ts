import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { keccak256 } from './keccak.ts'
import { KeccakStream } from './keccak-stream.ts'

test('KeccakStream.digest returns the hash of all bytes so far', () => {
  const lengths = [0, ...Array<number>(280).fill(1), 136, 54_400, 3, 120_000]
  const bytes = createPrng('stream').bytes(lengths.reduce((sum, length) => sum + length))
  const stream = new KeccakStream()
  let end = 0
  for (const length of lengths) {
    stream.update(bytes.subarray(end, (end += length)))
    assert.deepEqual(stream.digest(), keccak256(bytes.subarray(0, end)), `after ${end} bytes`)
  }
})
