import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { buffer } from 'node:stream/consumers'
import test, { type TestContext } from 'node:test'
import { DirectWriter } from './direct-write.ts'

async function rig(t: TestContext) {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close())
  return async () => {
    const near = connect((server.address() as AddressInfo).port, '127.0.0.1')
    const [[far]] = await Promise.all([once(server, 'connection'), once(near, 'connect')])
    t.after(() => [near, far].forEach((socket) => socket.destroy()))
    return { near, far: far as Socket, direct: new DirectWriter(near) }
  }
}

test('DirectWriter never overtakes bytes that are queued in the stream', async (t) => {
  const { near, far, direct } = await (await rig(t))()
  const pieces = Array.from({ length: 200 }, (_, i) => Buffer.alloc(100_001, i))
  const received = buffer(far)
  const taken: number[] = []
  for (const [i, piece] of pieces.entries()) {
    taken.push(direct.write(piece))
    if (taken[i] !== piece.length) near.write(piece.subarray(taken[i]))
    if (i > 150) await new Promise(setImmediate)
  }
  near.end()
  assert.ok((await received).equals(Buffer.concat(pieces)))
  assert.ok(taken[0] !== 0 && taken.includes(0), 'both ways were used')
})

test('DirectWriter does not write to the reused descriptor of a destroyed socket', async (t) => {
  const open = await rig(t)
  const { near, direct } = await open()
  near.destroy()
  await open()
  assert.equal(direct.write('x'), 0)
})

test('DirectWriter.writeAll continues a partial write at the right byte', async (t) => {
  const { near, far, direct } = await (await rig(t))()
  const pieces = Array.from({ length: 3_000 }, (_, i) => Buffer.alloc(10_007, `${i},`))
  const rest = direct.writeAll(pieces)
  assert.ok(rest.length > 0 && rest.length < pieces.length)
  near.end(Buffer.concat(rest))
  assert.ok((await buffer(far)).equals(Buffer.concat(pieces)))
})
