import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { concatBytes, utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { decodeToCaller, encodeToServer, type ToCaller } from '#cluster/link/codec/link.ts'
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
  const caller = new LinkCaller(connection, 'g', {
    clock,
    transport: createMemoryTransport(clock),
    random: createPrng(1),
    log: silent,
    status: () => undefined,
    onChange: () => () => {},
    isDraining: () => false,
    onClose() {},
    onFast() {},
  })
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
  const caller = new LinkCaller(connection, 'g', {
    clock,
    transport: createMemoryTransport(clock),
    random: createPrng(1),
    log: silent,
    status: () => undefined,
    onChange: () => () => {},
    isDraining: () => false,
    onClose() {},
    onFast() {},
    forward: () => new Promise<never>(() => {}),
  })
  const max = REQUESTS_PER_LINK_MAX
  for (let id = 1; id <= max + 1; id++)
    receive(encodeToServer({ kind: 'request', id, head: undefined, deadlineMs: 1_000, body: utf8('{}') }))
  assert.deepEqual(sent, [{ kind: 'rejected', id: max + 1, reason: 'overloaded' }])
  assert.equal(caller.inFlight(), max)
})
