import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createPrng } from '#base/lib/prng.ts'
import { encodeHandshake, NONCE_BYTES } from './handshake-codec.ts'
import { HANDSHAKE_TIMEOUT_MS, initiateHandshake } from './handshake.ts'

test('a caller that times out sends no rejection after its proof, which the server may have accepted', async () => {
  const clock = createVirtualClock()
  const sent: Uint8Array[] = []
  let receive = (_: Uint8Array): void => {}
  const connection: Partial<Connection> = {
    peer: 'server',
    send: (...parts) => void sent.push(...parts),
    onMessage: (handler) => void (receive = handler),
    onLost() {},
    close() {},
  }
  const versions = { from: 1, to: 1 }
  const call = {
    role: 'gateway',
    name: 'g1',
    cluster: '',
    service: 'link',
    versions,
    secret: 'sesame',
  } as const
  const done = initiateHandshake(connection as Connection, call, { clock, random: createPrng(1), take() {} })
  receive(encodeHandshake({ kind: 'challenge', version: 1, nonce: new Uint8Array(NONCE_BYTES) }))
  await Promise.all([assert.rejects(done, /timed out/), clock.advance(10 * HANDSHAKE_TIMEOUT_MS)])
  assert.equal(sent.length, 2, 'only the hello and the proof')
})
