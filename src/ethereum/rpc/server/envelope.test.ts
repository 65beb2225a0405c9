import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { utf8 } from '#base/lib/bytes.ts'
import { type Body, readBody } from './envelope.ts'

const read = (text: string): Body => readBody(utf8(text), 1_000)

function calls(body: Body) {
  assert.equal(body.kind, 'calls')
  return body.items.map((item) => (item.kind === 'call' ? item.call : assert.fail(item.json)))
}
function rejection(body: Body): unknown {
  assert.equal(body.kind, 'rejected')
  return JSON.parse(body.json)
}
const rejected = (code: number, message: string) => ({ jsonrpc: '2.0', id: null, error: { code, message } })

const aCall = fc.record(
  {
    jsonrpc: fc.constant('2.0'),
    id: fc.oneof(fc.integer(), fc.double({ noNaN: true }), fc.string(), fc.constant(null), fc.boolean()),
    method: fc.string({ minLength: 1 }),
    params: fc.array(fc.jsonValue({ maxDepth: 3 }), { maxLength: 4 }),
    more: fc.jsonValue({ maxDepth: 2 }),
  },
  { requiredKeys: ['jsonrpc', 'method'] },
)
const spaces = fc.constantFrom('', ' ', '\n', '\t\r\n ')

test('readBody returns the fields of a single call', async () => {
  await fc.assert(
    fc.property(aCall, fc.constantFrom(undefined, 1, ' '), spaces, (call, indent, around) => {
      const text = JSON.stringify(call, undefined, indent)
      const body = read(around + text + around)
      const [found] = calls(body)
      assert.equal(body.kind === 'calls' && body.batch, false)
      assert.deepEqual(JSON.parse(found?.idText as string), JSON.parse(JSON.stringify(call.id ?? null)))
      assert.equal(found?.notification, !('id' in call))
      assert.equal(found?.method, call.method)
      assert.deepEqual(found?.params, JSON.parse(text).params)
      assert.equal(found?.requestText, text)
    }),
  )
})

test('readBody returns the calls of a batch in order', async () => {
  await fc.assert(
    fc.property(fc.array(aCall, { minLength: 1, maxLength: 5 }), spaces, (batch, space) => {
      const texts = batch.map((call) => JSON.stringify(call))
      const body = read(`${space}[${texts.map((text) => space + text).join(`${space},`)}${space}]`)
      assert.equal(body.kind === 'calls' && body.batch, true)
      assert.deepEqual(
        calls(body).map(({ requestText }) => requestText),
        texts,
      )
    }),
  )
})

test('readBody turns any bytes into calls or one rejection, which is valid JSON', async () => {
  const hostile = fc.oneof(
    fc.string(),
    fc
      .array(
        fc.constantFrom(
          '{',
          '}',
          '[',
          ']',
          '"',
          ',',
          ':',
          '1',
          ' ',
          '\\',
          'null',
          '"id"',
          '"method"',
          '"jsonrpc":"2.0"',
        ),
      )
      .map((parts) => parts.join('')),
    fc.tuple(aCall, fc.nat(200), fc.string({ maxLength: 2 })).map(([call, at, edit]) => {
      const text = JSON.stringify(call)
      return text.slice(0, at) + edit + text.slice(at + 1)
    }),
  )
  await fc.assert(
    fc.property(hostile, (text) => {
      const body = read(text)
      if (body.kind === 'rejected') return void JSON.parse(body.json)
      JSON.parse(text) // only valid JSON is accepted
      for (const item of body.items) JSON.parse(item.kind === 'call' ? item.call.idText : item.json)
    }),
    { numRuns: 2_000 },
  )
})

test('readBody preserves the exact text of a request id', () => {
  for (const id of [
    '9007199254740993',
    '1.0',
    '1e2',
    '-0',
    '0',
    '123456789012345',
    '"a\\u0041\\n"',
    '"é"',
    'null',
    'true',
  ]) {
    const shapes = [
      `{"jsonrpc":"2.0","id":${id},"method":"m"}`,
      `{"jsonrpc": "2.0", "method": "m", "params": [], "id": ${id}}`,
      `{"method":"m","params":[{"id":7}],"id":${id},"jsonrpc":"2.0"}`,
      `{"id" : ${id} ,"method":"m","params":{"id":8},"jsonrpc":"2.0"}`,
    ]
    for (const text of shapes) assert.equal(calls(read(text))[0]?.idText, id, text)
  }
})

test('readBody accepts invalid UTF-8, as geth does', () => {
  const bytes = utf8('{"jsonrpc":"2.0","id":"?","method":"m"}').map((byte) => (byte === 0x3f ? 0xe9 : byte))
  assert.equal(calls(readBody(bytes))[0]?.idText, '"\ufffd"')
})

test('readBody reports invalid JSON as a parse error', () => {
  const error = rejected(-32700, 'parse error')
  for (const text of [
    '\ufeff{}',
    '{',
    '}',
    '[',
    '[1',
    '{"a":1',
    '{}x',
    '[{},]',
    '{"a" 1}',
    '"',
    '[{]}',
    '[1}',
    '[{}}',
  ])
    assert.deepEqual(rejection(read(text)), error, text)
})

test('readBody checks the body limits before parsing', () => {
  const one = '{"jsonrpc":"2.0","id":3,"method":"m"}'
  const elementsMax = 1_000
  const depthMax = 128
  const containersMax = 200_000
  const batch = (count: number): string => `[${Array.from({ length: count }, () => one).join(',')}]`
  assert.equal(calls(read(batch(elementsMax))).length, elementsMax)
  assert.deepEqual(rejection(read(batch(elementsMax + 1))), [
    { ...rejected(-32600, 'batch too large'), id: 3 },
  ])
  // Parsing an invalid element is expensive, so parsing stops at the first one.
  assert.deepEqual(rejection(read(`[${','.repeat(elementsMax + 1)}]`)), rejected(-32700, 'parse error'))
  const nested = (depth: number): string =>
    `{"jsonrpc":"2.0","id":1,"method":"m","params":${'['.repeat(depth)}${']'.repeat(depth)}}`
  assert.equal(calls(read(nested(depthMax - 1))).length, 1)
  assert.deepEqual(
    rejection(read(nested(depthMax))),
    rejected(-32600, `the request is nested deeper than ${depthMax} levels`),
  )
  assert.deepEqual(
    rejection(read(nested(1_000_000))),
    rejected(-32600, `the request is nested deeper than ${depthMax} levels`),
  )
  const wide = `{"jsonrpc":"2.0","id":1,"method":"m","params":[${'{},'.repeat(containersMax)}{}]}`
  assert.deepEqual(
    rejection(read(wide)),
    rejected(-32600, `the request has more than ${containersMax} arrays and objects`),
  )
  const percentiles = Array.from({ length: 100 }, (_, i) => i)
  const history = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'm', params: [1, 'latest', percentiles] })
  assert.equal(calls(readBody(utf8(`[${Array(10_000).fill(history).join()}]`))).length, 10_000)
  const dense = '{"jsonrpc":"2.0","id":1,"method":"eth_getBlockByNumber","params":["0x1",false]}'
  assert.equal(calls(readBody(utf8(`[${Array(30_000).fill(dense).join()}]`))).length, 30_000)
})

test('readBody treats the names of Object.prototype members as ordinary names', () => {
  const [found] = calls(
    read(
      '{"jsonrpc":"2.0","id":1,"method":"__proto__","params":[{"__proto__":{"x":1}}],"__proto__":{"method":"other"}}',
    ),
  )
  assert.equal(found?.method, '__proto__')
  assert.equal(({} as { x?: unknown }).x, undefined)
})

test('readBody reads a mutated batch that is still JSON like its elements one by one', async () => {
  const scrap = fc.constantFrom(
    ',',
    '"',
    '[',
    ']',
    '{',
    '}',
    '\\',
    '\\"',
    ' ',
    '1',
    '"id":5,',
    '\u00e9',
    '\u00a0',
  )
  const list = fc.array(aCall, { minLength: 1, maxLength: 4 })
  const change = fc.record({ at: fc.nat(), cut: fc.nat(2), scrap })
  await fc.assert(
    fc.property(list, fc.array(change, { maxLength: 2 }), spaces, (requested, changes, around) => {
      const text = changes.reduce((before, { at, cut, scrap }) => {
        const offset = 1 + (at % (before.length - 1))
        return before.slice(0, offset) + scrap + before.slice(offset + cut)
      }, JSON.stringify(requested))
      const body = read(around + text + around)
      let values: unknown
      try {
        values = JSON.parse(text)
      } catch {
        assert.equal(body.kind, 'rejected')
        return
      }
      if (!Array.isArray(values) || values.length === 0) return assert.equal(body.kind, 'rejected')
      assert(body.kind === 'calls' && body.batch)
      assert.equal(body.items.length, values.length)
      for (const item of body.items)
        if (item.kind === 'call')
          assert.deepEqual(read(item.call.requestText), { kind: 'calls', batch: false, items: [item] })
    }),
    { numRuns: 1_000 },
  )
})
