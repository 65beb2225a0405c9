/** The native addon sends notifications to many real sockets at once. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { loadAddon } from '#service/runtime/wasm.ts'
import { SocketWriter } from '#base/io/node/http/connection/socket-writer.ts'
import { batchShortWrites } from '#base/io/node/net/direct/short-writes.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 30_000
const addon = loadAddon()
const skip = addon === undefined && 'this platform has no native addon'
const together = (run: () => void): void => batchShortWrites(addon ?? assert.fail(), run)

async function openPeers(t: TestContext, count: number) {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const peers = []
  while (peers.length < count) {
    const far = connect((server.address() as AddressInfo).port, '127.0.0.1').setEncoding('utf8')
    const [near] = (await once(server, 'connection')) as [Socket]
    t.after(() => void [near.destroy(), far.destroy()])
    const peer = { near, far, sent: '', got: '', unreadBytes: 0, send }
    const sender = new SocketWriter(near, (changeBytes) => (peer.unreadBytes += changeBytes))
    near.on('drain', () => sender.drained())
    far.on('data', (text) => (peer.got += text))
    function send(text: string): void {
      peer.sent += text
      sender.send([text.slice(0, 3), Buffer.from(text.slice(3))])
    }
    peers.push(peer)
  }
  server.close()
  return peers
}

async function assertArrives(peers: readonly { sent: string; got: string }[]): Promise<void> {
  await waitFor(
    'all bytes',
    WAIT_MS,
    () => peers.every(({ sent, got }) => got.length >= sent.length) || undefined,
  )
  for (const [i, { sent, got }] of peers.entries())
    assert.ok(got === sent, `socket ${i} received wrong bytes`)
}

test('batchShortWrites delivers each socket its own messages in order, whatever their number and length', {
  skip,
}, async (t) => {
  const peers = await openPeers(t, 300)
  // More writes than fit into one call of the addon. Some sockets get a second message, and some a long one.
  together(() =>
    peers.forEach(({ send }, i) => {
      send(`é${i};`.repeat(1_000))
      if (i > 280) send(`again ${i};`.repeat(i % 2 === 0 ? 1 : 5_000))
    }),
  )
  await assertArrives(peers)
})

test('batchShortWrites counts bytes that a full socket does not accept as buffered, and sends them in order', {
  skip,
}, async (t) => {
  const peers = await openPeers(t, 3)
  const slow = peers.slice(0, 2)
  for (const { far } of slow) far.pause()
  for (let round = 0; slow.some(({ unreadBytes }) => unreadBytes < 50_000); round++) {
    assert.ok(round < 10_000, 'no socket filled up')
    together(() => peers.forEach(({ send }, i) => send(`${i}:${round};`.repeat(i < 2 ? 1_500 : 1))))
    for (const { near, unreadBytes } of peers) assert.ok(unreadBytes >= near.writableLength)
  }
  for (const { far } of slow) far.resume()
  await assertArrives(peers)
})

test('batchShortWrites skips a socket that is closed while its message is queued', { skip }, async (t) => {
  const [cut, other] = await openPeers(t, 2)
  assert.ok(cut !== undefined && other !== undefined)
  const descriptors: number[] = []
  const watched = {
    sendAll(bytes: Uint8Array, writes: Int32Array, threads: number) {
      descriptors.push(...writes.filter((_, i) => i % 3 === 0))
      addon?.sendAll(bytes, writes, threads)
    },
  }
  batchShortWrites(watched, () => {
    cut.send('lost')
    other.send('kept')
    cut.near.destroy()
  })
  assert.equal(descriptors[0], -1, 'its descriptor may belong to another socket by now')
  await assertArrives([other])
})
