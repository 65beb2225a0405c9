/** Dials ports that do not speak RLPx. test/e2e/geth/state-sync.e2e.test.ts dials a real geth. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { test } from 'node:test'
import { createPeerDialer } from './dialer.ts'

const dialer = createPeerDialer(randomBytes(32), () =>
  assert.fail('no handshake here should reach the hashing step'),
)
const unsigned = Uint8Array.of(0, 200, 4, ...dialer.id, ...new Uint8Array(135))

const PORTS: Record<string, [RegExp, (socket: Socket, stop: AbortController) => void]> = {
  'closes the connection': [/connection to P2P port .* failed/, (socket) => socket.end()],
  'is silent until the abort': [/connection to P2P port .* failed/, (_, stop) => stop.abort()],
  'sends a truncated ack': [/too short/, (socket) => socket.end(Uint8Array.of(0, 1, 0))],
  'sends an invalid key': [/not on the curve/, (socket) => socket.end(unsigned.slice().fill(0, 2))],
  'sends a wrong MAC': [/invalid MAC/, (socket) => socket.end(unsigned)],
}
for (const [name, [message, behave]] of Object.entries(PORTS))
  test(`dial throws a Fault if the peer ${name}`, async (t) => {
    const stop = new AbortController()
    const server = createServer((socket) =>
      socket.on('error', () => {}).once('data', () => behave(socket, stop)),
    )
    t.after(() => (stop.abort(), server.close()))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const address = { id: dialer.id, host: '127.0.0.1', port: (server.address() as AddressInfo).port }
    await assert.rejects(dialer.dial(address, stop.signal), { name: 'Fault', message })
  })
