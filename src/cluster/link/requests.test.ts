import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { type Connection, MESSAGE_BYTES_MAX } from '#base/io/net/transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { encodeToServer } from '#cluster/link/codec/link.ts'
import { COLLECTED_BYTES_MAX, PIECE_BYTES_MAX } from '#cluster/link/codec/response.ts'
import { PendingRequests } from './requests.ts'

const idle: Connection = {
  peer: 'm:1',
  drained: async () => {},
  queuedBytes: () => 0,
  send() {},
  onMessage() {},
  onLost() {},
  close() {},
}

test('PendingRequests rejects a body that exceeds the message size and keeps the link open', async () => {
  const sentBytes: number[] = []
  const connection: Connection = {
    ...idle,
    send(...parts) {
      const bytes = parts.reduce((sum, { length }) => sum + length, 0)
      assert(bytes <= MESSAGE_BYTES_MAX, 'a real connection throws for such a message')
      sentBytes.push(bytes)
    },
  }
  const deps = { clock: createVirtualClock(), chunks: createBufferPool(1 << 20) }
  const requests = new PendingRequests(connection, deps)
  const request = (bytes: number) =>
    requests.send({ body: new Uint8Array(bytes), deadlineMs: 1_000 }, new AbortController())
  assert.deepEqual(await request(MESSAGE_BYTES_MAX), { kind: 'rejected', reason: 'overloaded' })
  assert.deepEqual([sentBytes, requests.count()], [[], 0])
  void request(MESSAGE_BYTES_MAX - 65_536)
  assert.equal(sentBytes.length, 1, 'the largest body that is let through fits')
})

test('PendingRequests releases the buffers of requests that end mid-response', async () => {
  const clock = createVirtualClock()
  const requests = new PendingRequests(idle, { clock, chunks: createBufferPool(1 << 20) })
  const bytes = new Uint8Array(PIECE_BYTES_MAX)
  for (let id = 0; id <= COLLECTED_BYTES_MAX / bytes.length; id++) {
    const outcome = requests.send({ body: new Uint8Array(1), deadlineMs: 10 }, new AbortController())
    assert.doesNotThrow(() => requests.onMessage({ kind: 'piece', id, last: false, bytes }))
    await clock.advance(10)
    assert.deepEqual(await outcome, { kind: 'late' })
  }
})

test('PendingRequests keeps buffering a shared subscription read under memory pressure', () => {
  const deps = { clock: createVirtualClock(), chunks: createBufferPool(1 << 20) }
  const requests = new PendingRequests(idle, { ...deps, memory: { isLowOnMemory: () => true } })
  const { signal } = new AbortController()
  void requests.send({ body: new Uint8Array(1), deadlineMs: 10 }, { signal, isShared: true })
  for (let i = 0; i < 3; i++)
    requests.onMessage({ kind: 'piece', id: 0, last: false, bytes: new Uint8Array(9) })
  assert.equal(requests.count(), 1)
})

test('PendingRequests drops a long response under memory pressure and cancels the request', async () => {
  const sent: Uint8Array[] = []
  const wanted: unknown[] = []
  const requests = new PendingRequests(
    { ...idle, send: (...parts) => void sent.push(...parts) },
    {
      clock: createVirtualClock(),
      chunks: createBufferPool(1 << 20),
      memory: { isLowOnMemory: (bytes) => wanted.push(bytes) > 1 },
    },
  )
  const outcome = requests.send({ body: new Uint8Array(1), deadlineMs: 10 }, new AbortController())
  for (const last of [false, false, true])
    requests.onMessage({ kind: 'piece', id: 0, last, bytes: new Uint8Array(1_000) })
  assert.deepEqual(await outcome, { kind: 'rejected', reason: 'overloaded' })
  assert.deepEqual(wanted, [1_000, 2_000])
  assert.deepEqual(sent.at(-1), encodeToServer({ kind: 'cancel', id: 0 }))
})

test("PendingRequests queues a burst for a master, and lets a transaction and another caller's read pass it", async () => {
  const clock = createVirtualClock()
  const requests = new PendingRequests(idle, { clock, chunks: createBufferPool(1 << 20) })
  const send = (callerKey: number, isTransaction = false) =>
    requests.send(
      { body: new Uint8Array(1), deadlineMs: 1_000, isTransaction },
      { signal: new AbortController().signal, callerKey },
    )
  const burst = Array.from({ length: 1_100 }, async () => send(1))
  const inFlight = requests.count()
  const others = [send(1, true), send(2)]
  assert.equal(requests.count(), inFlight + others.length)
  for (let id = 0; id < burst.length + others.length; id++) {
    if (id % 100 === 0) await clock.advance(0)
    requests.onMessage({ kind: 'notHeld', id })
  }
  assert.deepEqual(new Set((await Promise.all(burst)).map(({ kind }) => kind)), new Set(['notHeld']))
})

test('PendingRequests sends nothing after it has dropped a response, until the memory shortage ends', () => {
  let isLowOnMemory = true
  const deps = { clock: createVirtualClock(), chunks: createBufferPool(1 << 20) }
  const requests = new PendingRequests(idle, { ...deps, memory: { isLowOnMemory: () => isLowOnMemory } })
  const block = { number: 1, hash: `0x${'11'.repeat(32)}` as BlockHash }
  const head = { position: 1, head: block, safe: block, finalized: block }
  const request = { body: new Uint8Array(1), deadlineMs: 10 }
  void requests.send(request, new AbortController())
  for (let i = 0; i < 2; i++)
    requests.onMessage({ kind: 'piece', id: 0, last: false, bytes: new Uint8Array(9) })
  void requests.send({ ...request, head }, new AbortController())
  assert.equal(requests.count(), 0)
  isLowOnMemory = false
  void requests.send({ ...request, head }, new AbortController())
  assert.equal(requests.count(), 1)
})
