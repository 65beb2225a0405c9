import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { decodeToCaller, encodeToServer, type ToCaller, type ToServer } from '#cluster/link/codec/link.ts'
import { COLLECTED_BYTES_MAX } from '#cluster/link/codec/response.ts'
import { WINDOW_BYTES } from './limits.ts'
import { LinkCaller, REQUESTS_PER_LINK_MAX, UNREAD_BYTES_MAX } from './caller.ts'

test('LinkCaller closes the connection once unread statuses exceed the limit', () => {
  const clock = createVirtualClock()
  let queuedBytes = 0
  let isClosed = false
  const connection: Connection = {
    peer: 'g:1',
    drained: async () => {},
    onMessage() {},
    onLost() {},
    send: (...parts) => parts.forEach(({ length }) => (queuedBytes += length)),
    queuedBytes: () => queuedBytes,
    close: () => (isClosed = true),
  }
  const caller = new LinkCaller(connection, { name: 'g', connectionId: '1' }, depsOf(clock))
  const status = new Uint8Array(100_000)
  for (let i = 0; i < 1_000 && !isClosed; i++) caller.status(status)
  assert.equal(isClosed, true)
  const limit = UNREAD_BYTES_MAX
  assert.ok(queuedBytes > limit && queuedBytes <= limit + status.length, `${queuedBytes} bytes wait`)
})

test('LinkCaller rejects a request as overloaded at the in-flight limit', () => {
  const clock = createVirtualClock()
  const sent: ToCaller[] = []
  let receive = (_message: Uint8Array): void => {}
  const connection: Connection = {
    peer: 'g:1',
    drained: async () => {},
    queuedBytes: () => 0,
    onLost() {},
    close() {},
    onMessage: (handler) => void (receive = handler),
    send: (...parts) => void sent.push(decodeToCaller(concatBytes(...parts))),
  }
  const caller = new LinkCaller(
    connection,
    { name: 'g', connectionId: '1' },
    {
      ...depsOf(clock),
      forward: () => new Promise<never>(() => {}),
    },
  )
  const max = REQUESTS_PER_LINK_MAX
  for (let id = 1; id <= max + 1; id++)
    receive(encodeToServer({ kind: 'request', id, head: undefined, deadlineMs: 1_000, body: utf8('{}') }))
  assert.deepEqual(sent, [{ kind: 'rejected', id: max + 1, reason: 'overloaded' }])
  assert.equal(caller.inFlight(), max)
})

/** Serves one request with a pooled response, on a connection that refers to all parts until it is drained. */
function servePooled(length: number, when: 'atOnce' | 'later' = 'atOnce') {
  const clock = createVirtualClock()
  const pool = createBufferPool(0)
  const array = pool.take(length).fill(7)
  const response = {
    batch: false,
    items: [{ kind: 'encoded', parts: [array] }],
    free: () => pool.release(array),
  } as const

  const queued: Uint8Array[] = []
  const drained = Promise.withResolvers<void>()
  let deliver = (_message: Uint8Array): void => {}
  let lose = (_cause: unknown): void => {}
  const connection: Connection = {
    peer: 'g:1',
    drained: () => drained.promise,
    queuedBytes: () => 0,
    close() {},
    onLost: (handler) => void (lose = handler),
    onMessage: (handler) => void (deliver = handler),
    send: (...parts) => void queued.push(...parts),
  }
  const caller = new LinkCaller(
    connection,
    { name: 'g', connectionId: '1' },
    {
      ...depsOf(clock),
      forward: () => (when === 'atOnce' ? response : Promise.resolve(response)),
    },
  )
  const receive = (message: ToServer): void => deliver(encodeToServer(message))
  receive({ kind: 'request', id: 1, head: undefined, deadlineMs: 1_000, body: utf8('{}') })

  return {
    caller,
    receive,
    lose: () => lose(undefined),
    drain: drained.resolve,
    isBorrowed: () => queued.some(({ buffer }) => buffer === array.buffer),
    async isFreed(): Promise<boolean> {
      await clock.advance(1)
      return array[0] === 0
    },
  }
}

const LONG_BYTES = WINDOW_BYTES + 200_000
const ENDS: Record<string, (link: ReturnType<typeof servePooled>) => void> = {
  'is sent': (link) => link.receive({ kind: 'consumed', id: 1, bytes: WINDOW_BYTES }),
  'is cancelled': (link) => link.receive({ kind: 'cancel', id: 1 }),
  'loses its connection': (link) => link.lose(),
}

for (const [name, end] of Object.entries(ENDS))
  test(`LinkCaller frees a long response that ${name} only after the connection has drained`, async () => {
    const link = servePooled(LONG_BYTES)
    assert.ok(link.isBorrowed(), 'the response was not copied')

    end(link)
    assert.deepEqual([link.caller.isIdle(), await link.isFreed()], [true, false])
    link.drain()
    assert.ok(await link.isFreed())
  })

test('LinkCaller keeps a response while some of its pieces wait for the window', async () => {
  const link = servePooled(LONG_BYTES)
  link.drain()
  assert.equal(await link.isFreed(), false)
})

test('LinkCaller frees a response at once if it is copied, rejected, or no longer wanted', async () => {
  const cancelled = servePooled(50_000, 'later')
  cancelled.receive({ kind: 'cancel', id: 1 })

  for (const link of [servePooled(1_000), servePooled(COLLECTED_BYTES_MAX + 1), cancelled])
    assert.deepEqual([await link.isFreed(), link.isBorrowed()], [true, false])
})

/** Returns the dependencies of a server that has no status and no handlers. */
function depsOf(clock: ReturnType<typeof createVirtualClock>): ConstructorParameters<typeof LinkCaller>[2] {
  return {
    clock,
    transport: createMemoryTransport(clock),
    random: createPrng(1),
    log: silent,
    status: () => undefined,
    onChange: () => () => {},
    isDraining: () => false,
    onClose() {},
    onFast() {},
  }
}
