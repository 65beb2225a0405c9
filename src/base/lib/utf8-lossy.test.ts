import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { fromHex, utf8 } from './bytes.ts'
import { decodeUtf8Lossy } from './utf8-lossy.ts'

test('decodeUtf8Lossy replaces each invalid byte with U+FFFD', () => {
  const cases: [string, string][] = [
    ['0xe282', '\ufffd\ufffd'], // a truncated euro sign
    ['0x61e282ac62', 'a€b'],
    ['0xe28261', '\ufffd\ufffda'],
    ['0xc080', '\ufffd\ufffd'], // an overlong encoding
    ['0xe08080', '\ufffd\ufffd\ufffd'],
    ['0xeda080', '\ufffd\ufffd\ufffd'], // half of a surrogate pair
    ['0xf48fbfbf', '\u{10ffff}'],
    ['0xf4908080', '\ufffd\ufffd\ufffd\ufffd'],
    ['0xf09f98', '\ufffd\ufffd\ufffd'],
    ['0xff', '\ufffd'],
  ]
  for (const [hex, text] of cases) assert.equal(decodeUtf8Lossy(fromHex(hex)), text, hex)
})

test('decodeUtf8Lossy decodes valid UTF-8 unchanged', async () => {
  await fc.assert(
    fc.property(fc.string({ unit: 'binary' }), (text) => {
      assert.equal(decodeUtf8Lossy(utf8(text)), text.toWellFormed())
    }),
  )
})
