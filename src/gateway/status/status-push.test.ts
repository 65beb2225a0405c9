import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createStatusPush, READERS_MAX, type StatusPush } from './status-push.ts'

function readerOf(push: StatusPush, unreadBytes = 0) {
  const reader = { messages: 0, closeCode: 0, leave() {} }
  push.add({
    send: () => void reader.messages++,
    sendStream: () => assert.fail('a status is short'),
    flushed: () => undefined,
    unreadBytes: () => unreadBytes,
    onMessage() {},
    onDraining() {},
    onLost: (handler) => void (reader.leave = handler),
    close: (code) => void (reader.closeCode = code),
  })
  return reader
}

test('StatusPush sends on change, between two and ten times per second, and only while it has readers', async () => {
  const clock = createVirtualClock()
  const startMs = clock.nowMs()
  const madeMs: number[] = []
  const push = createStatusPush(() => madeMs.push(clock.nowMs() - startMs), clock)
  const reader = readerOf(push)
  for (const waitMs of [700, 10, 10]) {
    await clock.advance(waitMs)
    push.changed()
  }
  await clock.advance(600)
  reader.leave()
  push.changed()
  await clock.advance(5_000)
  assert.deepEqual(madeMs, [0, 500, 700, 800, 1_300])
  assert.equal(reader.messages, 5)
})

test('StatusPush skips a slow reader, and closes a reader over the limit', async () => {
  const clock = createVirtualClock()
  const push = createStatusPush(() => 1, clock)
  const slow = Array.from({ length: READERS_MAX }, () => readerOf(push, 1))
  const late = readerOf(push)
  await clock.advance(1_000)
  assert.ok(slow.every(({ messages, closeCode }) => messages === 0 && closeCode === 0))
  assert.deepEqual([late.messages, late.closeCode], [0, 1013])
})
