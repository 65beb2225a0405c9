import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { isUnparsed, parseResult, parseSlice, splitList } from './unparsed-response.ts'

function unparsed(text: string, pieceBytes = 7): unknown {
  const bytes = utf8(text)
  const count = Math.ceil(bytes.length / pieceBytes)
  return {
    pieces: Array.from({ length: count }, (_, i) => bytes.subarray(i * pieceBytes, (i + 1) * pieceBytes)),
  }
}

async function split(result: unknown, field?: string) {
  const { rest, items } = await splitList(result, field, new TimeSlices(createVirtualClock()))
  return { rest, items: parseSlice(items.slice([...items.sizes.keys()])) }
}

test('splitList finds the same items in bytes as in the parsed result', async () => {
  const value = fc.jsonValue({ maxDepth: 3 })
  const list = fc.oneof(fc.array(value), value)
  const result = fc.oneof(list, fc.record({ before: value, list, after: fc.record({ list }) }))
  const field = fc.constantFrom(undefined, 'list')

  await fc.assert(
    fc.asyncProperty(
      result,
      field,
      fc.integer({ min: 1, max: 40 }),
      fc.nat(1),
      async (one, name, bytes, indent) => {
        const text = JSON.stringify({ id: 1, result: one }, undefined, indent)
        assert.deepEqual(await split(unparsed(text, bytes), name), await split(JSON.parse(text).result, name))
      },
    ),
  )
})

test('splitList keeps the last of two lists with one name, as JSON.parse does', async () => {
  const text = '{"result":{"list":[1,2],"list":[3]}}'
  assert.deepEqual(await split(unparsed(text), 'list'), { rest: { list: [] }, items: [3] })
})

test('an unparsed response is rejected if it is malformed, too deep, or ends with an error', async () => {
  const deep = `${'['.repeat(100)}${']'.repeat(100)}`
  for (const rest of [
    '[1,,2]}',
    '[1,2,]}',
    '[1,2',
    '[{"a":}]}',
    `[${deep}]}`,
    '[1],"error":{"code":1}}',
    '[1]}]',
  ])
    await assert.rejects(split(unparsed(`{"result":${rest}`)), { code: 'chain/malformed' }, rest)

  assert.throws(() => parseResult(unparsed('{"result":1,"error":{}}')), { code: 'chain/malformed' })
  assert.equal(parseResult(unparsed('{"result":1,"error":null}')), 1)
})

test('isUnparsed is false for whatever a node can send', () => {
  for (const result of [null, 'pieces', { pieces: [] }, { pieces: [[1]] }, { pieces: 'a' }])
    assert.equal(isUnparsed(result), false)
})
