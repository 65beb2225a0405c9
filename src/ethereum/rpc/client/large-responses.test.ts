import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { MessageSink } from '#base/io/net/http.ts'
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { extractResult, parseInPieces, withinLimits } from './large-responses.ts'

const IGNORE: MessageSink = { write() {}, end() {} }

function feed(sink: MessageSink, text: string, pieceBytes = 3): void {
  const bytes = utf8(text)
  for (let at = 0; at < bytes.length; at += pieceBytes) sink.write(bytes.subarray(at, at + pieceBytes))
  sink.end()
}

test('parseInPieces and extractResult agree with JSON.parse, however a response is laid out and split', async () => {
  const results = fc.jsonValue({
    stringUnit: fc.constantFrom('"', '\\', ',', ':', '}', '[', 'é', 'result'),
    depthSize: 'large',
  })
  const orders = fc.shuffledSubarray(['jsonrpc', 'id', 'result', 'error'] as const, { minLength: 4 })
  const property = fc.property(
    results,
    orders,
    fc.nat(1),
    fc.integer({ min: 1, max: 40 }),
    (result, order, indent, pieceBytes) => {
      const members = { jsonrpc: '2.0', id: 7, result, error: null }
      const text = `${JSON.stringify(Object.fromEntries(order.map((name) => [name, members[name]])), null, indent)}\n`
      const values: unknown[] = []
      const pieces: Uint8Array[] = []
      feed(
        parseInPieces((value) => values.push(value)),
        text,
        pieceBytes,
      )
      feed(extractResult({ ...IGNORE, write: (piece) => pieces.push(piece) }), text, pieceBytes)
      assert.deepEqual(values, [JSON.parse(text)])
      assert.deepEqual(JSON.parse(fromUtf8(joinParts(pieces))), JSON.parse(text).result)
    },
  )
  await fc.assert(property, { numRuns: 500 })
})

test('extractResult rejects a response without exactly one complete result', () => {
  for (const text of [
    '{"result":[1',
    '{"result":"a}',
    '{"id":1}',
    '{"result":1,"result":2}',
    '{"result":1},{"id":2}',
    '<html>',
  ])
    assert.throws(() => feed(extractResult(IGNORE), text), { code: 'net/protocol' }, text)
  for (const text of ['{"result":[1],"error":{"code":1}}', `{"error":"${'a'.repeat(5_000)}"}`])
    assert.throws(() => feed(extractResult(IGNORE), text), { code: 'net/response-too-large' })
})

test('withinLimits stops a response at the size limit, and when memory runs low', () => {
  feed(withinLimits({ responseBytesMax: 4 }, IGNORE), '1234')
  assert.throws(() => feed(withinLimits({ responseBytesMax: 4 }, IGNORE), '12345'), /--max-response-size/)
  const sink = withinLimits({ responseBytesMax: Infinity, hasFreeMemory: (bytes) => bytes < 3e7 }, IGNORE)
  const piece = new Uint8Array(2e7)
  sink.write(piece)
  assert.throws(() => sink.write(piece), /not enough memory/)
})
