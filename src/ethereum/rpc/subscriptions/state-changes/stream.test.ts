/** How the stream shares its reads and its time. Its events are tested on a real store, in replica/rpc/methods. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { bigintTo, fromUtf8, toHex } from '#base/lib/bytes.ts'
import { openScope } from '#base/lib/scope.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import { CODE, errorText, resultText, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { Backpressure } from '#ethereum/rpc/subscriptions/broadcast.ts'
import { BLOCK_READ_TIMEOUT_MS } from '#ethereum/rpc/subscriptions/limits.ts'
import { type Cursor, cursorAt, cursorText, parseCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { StateStream } from './stream.ts'

const word = (n: number) => toHex(bigintTo(BigInt(n), 32))
const block = (number: number): BlockRef => ({ number, hash: word(number) as BlockHash })
const cursor = (number: number, position = 0): Cursor => cursorAt({ position, head: block(number) })
const slot = (n: number): StateFilter => ({ slots: [word(n)] })

/** A stream over a chain of empty blocks. */
function rig({ readMs = 0, deliveryMs = 0 } = {}) {
  const scope = openScope('test')
  const clock = createVirtualClock()
  const pageLengths: number[] = []
  let head = 0
  let ids = 0
  let errorOf = (_body: Uint8Array, _filter: StateFilter): RpcError | undefined => undefined
  const pageOf = (body: Uint8Array): string => {
    const [filter, text, limit = 10_000] = JSON.parse(fromUtf8(body)).params
    const error = errorOf(body, filter)
    if (error !== undefined) return errorText('1', error)
    const from = (parseCursor(text) as Cursor).block.number
    const to = Math.min(head, from + Number(limit))
    const changes = Array.from({ length: to - from }, (_, i) => block(from + 1 + i))
    pageLengths.push(changes.length)
    return resultText('1', JSON.stringify({ changes, cursor: cursorText(cursor(to)), more: to < head }))
  }
  const stream = new StateStream(
    {
      clock,
      async request(body, signal) {
        if (readMs > 0) await clock.sleep(readMs, signal)
        return { batch: false, items: [{ kind: 'responded', json: pageOf(body) }] }
      },
      blocks: { parentOf: async ({ number }) => block(number - 1) },
      metrics: { notifications: { add: () => clock.pause(deliveryMs) } },
      isStateSuspect: () => false,
      onCountChange() {},
    },
    scope,
  )
  return {
    ...{ clock, pageLengths },
    failWith: (next: typeof errorOf) => void (errorOf = next),
    serve(number: number, thenMs = 0) {
      stream.served({ position: 0, head: block((head = number)) })
      return clock.advance(thenMs)
    },
    /** Returns what the subscriber gets: block numbers, error codes and the reason for which it is lost. */
    subscribe(
      filter: StateFilter,
      {
        callerKey = 1,
        after,
        stalled,
      }: { callerKey?: number; after?: Cursor; stalled?: () => Backpressure } = {},
    ) {
      const got: (number | string)[] = []
      const consumer = {
        callerKey,
        notify: (_: Uint8Array, at: Cursor) => (got.push(at.block.number), stalled?.()),
        onError: ({ code }: RpcError) => void got.push(code),
        onLost: (reason: string) => void got.push(reason),
      }
      if (after === undefined) stream.open(`${ids++}`, filter, consumer)
      else void stream.resume(`${ids++}`, filter, consumer, after)
      return got
    },
    [Symbol.asyncDispose]: () => scope.close(),
  }
}

test('a caller that resumes does not wait in the queue of another caller who has the same cursor', async () => {
  await using stream = rig({ readMs: 100 })
  await stream.serve(2)
  for (let position = 1; position <= 400; position++) stream.subscribe({}, { after: cursor(1, position) })
  const got = stream.subscribe({}, { callerKey: 2, after: cursor(1, 400) })
  await stream.clock.advance(200)
  assert.deepEqual(got, [2])
})

test('a caller with many filters delays neither this event of other callers nor their next one', async () => {
  await using stream = rig({ deliveryMs: 5 })
  const heavy = Array.from({ length: 400 }, (_, i) => stream.subscribe(slot(i)))
  const light = [slot(399), slot(400)].map((filter) => stream.subscribe(filter, { callerKey: 2 }))
  await stream.serve(1, 3_000)
  await stream.serve(2, 100)
  await stream.serve(3, 300)
  for (const got of light) assert.deepEqual(got, [1, 2, 3])
  await stream.clock.advance(10_000)
  for (const got of heavy) assert.deepEqual(got, [1, 2, 3])
  assert.equal(stream.pageLengths.length, 3, 'the heavy caller reads once for all its filters')
})

test('a subscriber far behind reads short pages', async () => {
  await using stream = rig()
  await stream.serve(600)
  const got = stream.subscribe({}, { after: cursor(0) })
  await stream.clock.advance(0)
  assert.deepEqual([got.length, stream.pageLengths], [600, [256, 256, 88]])
})

test('a caller that stops reading pauses even if its events are small', async () => {
  await using stream = rig()
  const reading = Promise.withResolvers<void>()
  const got = stream.subscribe({}, { stalled: () => reading.promise })
  for (let number = 1; number <= 8; number++) await stream.serve(number, 40_000)
  reading.resolve()
  await stream.clock.advance(0)
  assert.deepEqual(got, [1, 2, 3, 4, 5, 6, 7, 8])
})

test('a block that takes too long to read whole does not end narrow subscriptions', async () => {
  await using stream = rig()
  const all = [{}, slot(1), slot(2)].map((filter) => stream.subscribe(filter))
  await stream.serve(1)
  stream.failWith((_, { slots }) => (slots ? undefined : TIMED_OUT))
  await stream.serve(2, 2 * BLOCK_READ_TIMEOUT_MS)
  assert.deepEqual(all.map(String), ['1,unreadable', '1,2', '1,2'])
})

test('a read is retried with the same body, so that it avoids a replica of an earlier release', async () => {
  await using stream = rig()
  const got = stream.subscribe({})
  await stream.serve(1)
  const sent = new Set<Uint8Array>()
  const unknown = { code: CODE.methodNotFound, message: 'the method does not exist' }
  stream.failWith((body) => (sent.has(body) ? undefined : sent.add(body) && unknown))
  await stream.serve(2, 1_000)
  assert.deepEqual(got, [1, 2])
})

test('a failure is forgotten when the head returns to the block of the subscribers', async () => {
  await using stream = rig()
  const got = stream.subscribe({})
  await stream.serve(1)
  stream.failWith(() => ({ code: CODE.limit, message: 'try again' }))
  await stream.serve(2)
  await stream.serve(1, BLOCK_READ_TIMEOUT_MS)
  await stream.serve(2)
  stream.failWith(() => undefined)
  await stream.clock.advance(1_000)
  assert.deepEqual(got, [1, 2])
})
