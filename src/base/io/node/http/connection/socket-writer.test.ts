import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { Writable } from 'node:stream'
import { test } from 'node:test'
import { SocketWriter } from './socket-writer.ts'

test('SocketWriter coalesces thousands of small messages for a slow caller into a few buffers', () => {
  const written: Buffer[] = []
  const socket = {
    cork() {},
    uncork() {},
    writableLength: 1,
    write: (bytes: Buffer) => void written.push(bytes), // a falsy result signals backpressure
  }
  const outbox = new SocketWriter(socket as unknown as Socket, () => {})
  const messages = Array.from({ length: 10_000 }, (_, i) => `message ${i};`)
  for (const message of messages) outbox.send([message])
  while (outbox.unreadBytes > socket.writableLength) outbox.drained()
  assert.ok(written.length < 20, `${written.length} pieces`)
  assert.equal(Buffer.concat(written).toString(), messages.join(''))
})

test('SocketWriter does not overwrite a queued short message with the next one', async () => {
  const held: { bytes: Buffer; done: () => void }[] = []
  const senders = ['één', 'two'].map((text) => {
    const slow = new Writable({
      write: (bytes, _, done) => (bytes.length > 0 ? held.push({ bytes, done }) : done()),
    })
    const sender = new SocketWriter(slow as Socket, () => {})
    sender.send([text, Uint8Array.of(0x21)])
    return sender
  })
  assert.equal(held.map(({ bytes }) => bytes).join(), 'één!,two!')
  held[0]?.done()
  await new Promise(setImmediate)
  assert.deepEqual(
    senders.map(({ unreadBytes }) => unreadBytes),
    [0, 4],
  )
})
