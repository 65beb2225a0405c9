import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { decodeFromHost, decodeToHost, encodeFromHost, encodeToHost } from './feed-host-protocol.ts'
import { toFaultCode } from '#base/lib/fault.ts'

const record = <T>(fields: { [K in keyof T]: fc.Arbitrary<T[K]> }) =>
  fc.record<T>(fields, { noNullPrototype: true })
const id = fc.nat({ max: 0xffff_ffff })
const position = fc.maxSafeNat()
const bytes = fc.uint8Array({ maxLength: 300 })
const toHost = fc.oneof(
  record({ kind: fc.constant('append' as const), id, records: fc.array(bytes, { maxLength: 5 }) }),
  record({ kind: fc.constant('read' as const), id, from: position, maxBytes: id }),
  record({ kind: fc.constantFrom('bounds' as const, 'stopTail' as const, 'segments' as const), id }),
  record({ kind: fc.constant('tail' as const), id, from: position }),
  record({ kind: fc.constant('acknowledge' as const), id, bytes: id }),
  record({ kind: fc.constant('trim' as const), id, before: position }),
)
const segment = record({
  first: position,
  next: position,
  bytes: position,
  startedMs: fc.option(fc.integer({ min: 1 }), { nil: undefined }),
})
const fromHost = fc.oneof(
  record({ kind: fc.constant('appended' as const), id, positions: fc.array(position, { maxLength: 5 }) }),
  record({
    kind: fc.constant('records' as const),
    id,
    records: fc.array(record({ position, bytes }), { maxLength: 5 }),
  }),
  record({ kind: fc.constant('bounds' as const), id, first: position, next: position }),
  record({ kind: fc.constant('segments' as const), id, segments: fc.array(segment, { maxLength: 5 }) }),
  record({
    kind: fc.constant('failed' as const),
    id,
    code: fc.string().map(toFaultCode),
    message: fc.string(),
  }),
)

test('feed host messages round-trip, and truncated ones are rejected', async () => {
  await fc.assert(
    fc.property(toHost, (message) => {
      const encoded = encodeToHost(message)
      assert.deepEqual(decodeToHost(encoded), message)
      assert.throws(() => decodeToHost(encoded.subarray(0, -1)), { code: 'feed/protocol' })
    }),
  )
  await fc.assert(
    fc.property(fromHost, (message) => {
      const encoded = encodeFromHost(message)
      assert.deepEqual(decodeFromHost(encoded), message)
      assert.throws(() => decodeFromHost(encoded.subarray(0, -1)), { code: 'feed/protocol' })
    }),
  )
})

test('decoding arbitrary bytes throws nothing but a Fault', async () => {
  const isFaultOrFine = (decode: (bytes: Uint8Array) => unknown, bytes_: Uint8Array): void => {
    try {
      decode(bytes_)
    } catch (error) {
      assert.equal((error as { code?: string }).code, 'feed/protocol')
    }
  }
  const failed = encodeFromHost({ kind: 'failed', id: 1, code: 'feed/lost', message: 'why' })
  await fc.assert(
    fc.property(fc.nat({ max: failed.length - 1 }), fc.nat({ max: 255 }), (at, byte) =>
      isFaultOrFine(
        decodeFromHost,
        failed.map((old, i) => (i === at ? byte : old)),
      ),
    ),
  )
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 60 }), (any) => isFaultOrFine(decodeToHost, any)))
})
