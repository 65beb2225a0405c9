import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import {
  bigintFrom,
  bigintTo,
  compareBytes,
  concatBytes,
  copyOf,
  equalBytes,
  fromHex,
  shortLived,
  shortLivedUtf8,
  sortedBy,
  toHex,
  trimZeros,
  tryFromHex,
} from './bytes.ts'

const bytes = fc.uint8Array({ maxLength: 300 })

test('toHex matches Buffer at any length and round-trips', async () => {
  await fc.assert(
    fc.property(bytes, (value) => {
      assert.equal(toHex(value), `0x${Buffer.from(value).toString('hex')}`)
      assert.deepEqual(fromHex(toHex(value).toUpperCase().replace('0X', '0x')), value)
    }),
  )
  for (const text of ['', '0', '0x0', '0xzz', '12', '0x1g', 'xx00'])
    assert.equal(tryFromHex(text), undefined, text)
})

test('long hex round-trips across buffers, and is rejected for one wrong character anywhere', () => {
  for (const length of [65, 32_767, 32_768, 32_769, 70_000]) {
    const value = Uint8Array.from({ length }, (_, i) => i + (i >> 8))
    const text = toHex(value)
    assert.equal(text, `0x${Buffer.from(value).toString('hex')}`)
    assert.ok(Buffer.from(fromHex(text)).equals(value))
    for (const at of [2, 3, 65_537, 65_538, text.length - 1].filter((at) => at < text.length))
      for (const wrong of ['g', '\0', '\u00e9', '\u0130', '\ud800'])
        assert.equal(tryFromHex(text.slice(0, at) + wrong + text.slice(at + 1)), undefined, `${length} ${at}`)
  }
})

test('byte comparison, concatenation and integer conversion match Buffer and BigInt', async () => {
  await fc.assert(
    fc.property(bytes, bytes, (a, b) => {
      assert.equal(Math.sign(compareBytes(a, b)), Buffer.compare(a, b))
      assert.equal(equalBytes(a, b), Buffer.from(a).equals(b))
      assert.deepEqual(concatBytes(a, b), Uint8Array.from([...a, ...b]))
      const number = bigintFrom(a)
      assert.equal(number, a.length === 0 ? 0n : BigInt(toHex(a)))
      if (a.length > 0) assert.deepEqual(bigintTo(number, a.length), a)
      assert.equal(bigintFrom(trimZeros(a)), number)
    }),
  )
})

test('shortLived returns zeroed arrays that never overlap', () => {
  const arrays = Array.from({ length: 200 }, (_, i) => {
    const array = shortLived(23 * i)
    assert.deepEqual(array, new Uint8Array(23 * i))
    return array.fill(i)
  })
  arrays.forEach((array, i) => assert.deepEqual(array, new Uint8Array(23 * i).fill(i)))
})

test('sortedBy matches toSorted for short and long lists with ties', async () => {
  const byFirst = (a: [number, number], b: [number, number]): number => a[0] - b[0]
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(3), fc.nat()), { maxLength: 12 }), (items) => {
      assert.deepEqual(sortedBy(Object.freeze(items), byFirst), items.toSorted(byFirst))
    }),
  )
})

test("copyOf matches slice below and above V8's on-heap size limit", () => {
  const bytes = Uint8Array.from({ length: 100 }, (_, i) => i + 1)
  for (const length of [0, 1, 64, 65]) {
    const copy = copyOf(bytes, 7, length)
    assert.deepEqual([copy, copy.buffer.byteLength], [bytes.slice(7, 7 + length), length])
  }
})

test('shortLivedUtf8 equals TextEncoder, wherever a character outside ASCII is', async () => {
  const ascii = fc.string({ maxLength: 80, size: 'max' })
  await fc.assert(
    fc.property(ascii, fc.constantFrom('', 'é', '\u0141', '😀', '\ud800'), ascii, (...parts) =>
      assert.deepEqual(shortLivedUtf8(parts.join('')), new TextEncoder().encode(parts.join(''))),
    ),
  )
})
