import assert from 'node:assert/strict'
import test from 'node:test'
import { concatBytes } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { scanSegment } from './recover.ts'
import { encodeAppend, SEGMENT_HEAD_BYTES } from './segment.ts'

const TAIL_BYTES = 60_000

test('scanSegment checks a torn tail for corruption in linear time', () => {
  const whole = encodeAppend([new Uint8Array(100)], 0, 0, checksum)
  // Every fourth byte starts a plausible record length.
  const tail = createPrng('a torn tail')
    .bytes(TAIL_BYTES)
    .map((byte, i) => (i % 4 < 2 ? 0 : byte))
  const segment = concatBytes(new Uint8Array(SEGMENT_HEAD_BYTES), ...whole, tail)
  let summed = 0
  const counting = (bytes: Uint8Array, seed?: number): number => {
    summed += bytes.length
    return checksum(bytes, seed)
  }
  const scan = scanSegment(segment, 0, counting)
  assert.deepEqual([scan.offsets.length, scan.torn, scan.damagedAt], [1, TAIL_BYTES, undefined])
  assert.ok(summed < 2 * segment.length, `${summed} bytes are summed for ${segment.length}`)
})
