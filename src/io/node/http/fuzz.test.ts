import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { createChunkedBody } from './message/request-body.ts'
import { compareHeads } from './testing/compare-heads.ts'
import { parseWithLlhttp } from './testing/llhttp.ts'

/** `node tools/fuzz-http.ts 300000` is the full size. */
const HEADS = 20_000

test('the head parser accepts no mutated head that llhttp rejects or frames differently', () => {
  for (const seed of [12_345, 67_890]) {
    const { acceptedByBoth, rejectedByBoth, differences } = compareHeads(HEADS / 2, seed)
    assert.deepEqual(differences, [])
    assert.ok(acceptedByBoth > HEADS / 20 && rejectedByBoth > HEADS / 20, 'the mutations hit both sides')
  }
})

const LIMITS = { bodyBytesMax: 10_000, chunksMax: 1_000, chunkTextBytesMax: 100 }
const HEAD = 'POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n'

/** Chunked bodies, some with a single corruption. */
const chunkedText = fc
  .tuple(
    fc.array(fc.tuple(fc.string({ minLength: 1, maxLength: 40, unit: 'binary-ascii' }), fc.boolean()), {
      maxLength: 6,
    }),
    fc.option(fc.tuple(fc.nat(), fc.constantFrom('\r', '\n', '\0', ' ', ';a', '0', 'g', '-', '\r\n', '')), {
      nil: undefined,
    }),
  )
  .map(([chunks, broken]) => {
    const lines = chunks.map(([data, upper]) => {
      const size = data.length.toString(16)
      return `${upper ? size.toUpperCase() : size}\r\n${data}\r\n`
    })
    const text = `${lines.join('')}0\r\n\r\n`
    if (broken === undefined) return text
    const at = broken[0] % text.length
    return text.slice(0, at) + broken[1] + text.slice(at + 1)
  })

/** llhttp rejects this, and Go's parser accepts it. */
const BLANK_AFTER_SIZE = /[\da-f][\t ]+[\r;]/i

function readChunked(text: string, cuts: readonly number[]) {
  const reader = createChunkedBody(LIMITS)
  const bytes = Buffer.from(text, 'latin1')
  let used = 0
  const ends = [...cuts.map((cut) => cut % (bytes.length + 1)), bytes.length].sort((a, b) => a - b)
  for (const end of ends) {
    if (end <= used || reader.state !== 'more') continue
    used += reader.take(bytes.subarray(used, end), 0)
  }
  return { state: reader.state, used, body: Buffer.from(reader.body).toString('latin1') }
}

test('the chunked parser agrees with llhttp on the content and end of every body it accepts', () => {
  let whole = 0
  fc.assert(
    fc.property(chunkedText, (text) => {
      const ours = readChunked(text, [])
      if (ours.state !== 'complete' || BLANK_AFTER_SIZE.test(text)) return
      whole++
      const theirs = parseWithLlhttp(Buffer.from(HEAD + text.slice(0, ours.used), 'latin1'))
      assert.equal(theirs.rejected, false)
      assert.equal(theirs.messages, 1)
      assert.equal(theirs.body, ours.body)
    }),
    { numRuns: 3_000 },
  )
  assert.ok(whole > 500)
})

test('the chunked parser gives the same result for any fragmentation', () => {
  fc.assert(
    fc.property(chunkedText, fc.array(fc.nat(), { maxLength: 400 }), (text, cuts) => {
      assert.deepEqual(readChunked(text, cuts), readChunked(text, []))
    }),
    { numRuns: 2_000 },
  )
})
