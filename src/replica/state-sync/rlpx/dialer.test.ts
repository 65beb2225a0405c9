/** Ports that are not a client's. A real geth is the other end in test/e2e/geth/whole-state.e2e.test.ts. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { test } from 'node:test'
import { createPeerDialer } from './dialer.ts'

const dialer = createPeerDialer(randomBytes(32), () => assert.fail('no handshake gets as far as a hash'))
const unsigned = Uint8Array.of(0, 200, 4, ...dialer.id, ...new Uint8Array(135))

const PORTS: Record<string, [RegExp, (socket: Socket, stop: AbortController) => void]> = {
  'closes the connection': [/no connection to the peer port/, (socket) => socket.end()],
  'is silent until the signal': [/no connection to the peer port/, (_, stop) => stop.abort()],
  'answers too little': [/too short/, (socket) => socket.end(Uint8Array.of(0, 1, 0))],
  'answers without a key': [/not on the curve/, (socket) => socket.end(unsigned.slice().fill(0, 2))],
  'answers with a wrong tag': [/not authentic/, (socket) => socket.end(unsigned)],
}
for (const [name, [message, behave]] of Object.entries(PORTS))
  test(`a port that ${name} is a fault`, async (t) => {
    const stop = new AbortController()
    const server = createServer((socket) =>
      socket.on('error', () => {}).once('data', () => behave(socket, stop)),
    )
    t.after(() => (stop.abort(), server.close()))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const address = { id: dialer.id, host: '127.0.0.1', port: (server.address() as AddressInfo).port }
    await assert.rejects(dialer.dial(address, stop.signal), { name: 'Fault', message })
  })
