import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { collectBody } from '#base/io/net/http.ts'
import { concatStreams } from '#base/lib/byte-stream.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { joinLists } from './join-lists.ts'
import type { ForwardResponse } from './master-request.ts'

const element = fc.array(fc.nat(), { maxLength: 2 }).map((topics) => ({ topics }))
const whole = fc.array(element, { maxLength: 3 }).map((list) => ({ list, pieceLength: undefined }))
const inPieces = fc.record({
  list: fc.array(element, { minLength: 1, maxLength: 3 }),
  pieceLength: fc.integer({ min: 1, max: 40 }),
})

function responseOf({
  list,
  pieceLength,
}: {
  list: unknown[]
  pieceLength: number | undefined
}): ForwardResponse {
  const json = JSON.stringify(list)
  if (pieceLength === undefined) return { kind: 'result', json }

  const pieces = ` ${json} }`.match(new RegExp(`.{1,${pieceLength}}`, 'g')) ?? []
  const stream = concatStreams(pieces.map((piece) => [piece]))
  return { kind: 'result', json: '', streamed: { stream, bytes: json.length } }
}

test('joinLists concatenates lists, wherever their streams are cut', () =>
  fc.assert(
    fc.asyncProperty(fc.oneof(whole, inPieces), fc.oneof(whole, inPieces), async (first, second) => {
      const { json, streamed } = joinLists(responseOf(first), responseOf(second))
      const rest = streamed ? fromUtf8(await collectBody({ body: streamed.stream })) : `${json}}`
      assert.deepEqual(JSON.parse(`{"result":${rest}`), { result: [...first.list, ...second.list] })
    }),
  ))

test('joinLists cancels both streams', () => {
  let cancelled = 0
  const streamed = { stream: { next: () => undefined, cancel: () => void cancelled++ }, bytes: 1 }
  const part: ForwardResponse = { kind: 'result', json: '', streamed }
  joinLists(part, part).streamed?.stream.cancel()
  assert.equal(cancelled, 2)
})
