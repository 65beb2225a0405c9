import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Connection } from '#base/io/net/transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { isHeartbeat, startHeartbeats } from './heartbeat.ts'

/** Connects to a peer that only answers pings. */
function connect() {
  const clock = createVirtualClock()
  const seen = { heartbeats: 0, pings: 0, sentMs: 0, gapMs: 0, roundTripMs: 1 }
  let receive = (_: Uint8Array): void => {}
  const raw: Partial<Connection> = {
    send(message) {
      seen.gapMs = Math.max(seen.gapMs, clock.nowMs() - seen.sentMs)
      seen.sentMs = clock.nowMs()
      if (isHeartbeat(message)) seen.heartbeats++
      if (message[1] === 0) seen.pings++
      if (message[1] === 0) clock.after(seen.roundTripMs, () => receive(Uint8Array.of(0xff, 1)))
    },
    onMessage: (handler) => void (receive = handler),
    onLost() {},
  }
  const peer = {
    direction: 'outbound',
    service: 'link',
    role: 'replica',
    name: 'r1',
    address: 'r1:1',
  } as const
  const connection = startHeartbeats(raw as Connection, peer, { clock, onSilent() {} })
  connection.onMessage(() => {})
  const sendAfter = async (pausesMs: readonly number[]): Promise<void> => {
    for (const ms of pausesMs) await clock.advance(ms).then(() => connection.send(Uint8Array.of(1)))
  }
  return { seen, sendAfter }
}

test('a connection is never quiet for the second that every release takes for silence', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(2_500)), async (pausesMs) => {
      const { seen, sendAfter } = connect()
      await sendAfter([10_000, ...pausesMs])
      assert.ok(seen.gapMs <= 750)
    }),
  )
})

test('a connection in use sends a ping every two seconds, or twice a second once the path slows', async () => {
  const { seen, sendAfter } = connect()
  const countIn4s = async (): Promise<number> => {
    seen.heartbeats = 0
    await sendAfter(Array(40).fill(100))
    return seen.heartbeats
  }
  await sendAfter([10_000])
  assert.equal(await countIn4s(), 2)
  seen.roundTripMs = 80
  await sendAfter(Array(20).fill(100))
  assert.equal(await countIn4s(), 8)
})

test('an idle connection sends a ping every ten seconds', async () => {
  const { seen, sendAfter } = connect()
  await sendAfter([10_000])
  seen.pings = 0
  await sendAfter([30_000])
  assert.equal(seen.pings, 3)
})
