import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { MessageChannel } from 'node:worker_threads'
import { Channel, type NoMethods } from '#base/io/channel.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import {
  type ConnectionMethods,
  createConnectionCount,
  receiveConnections,
  SharedPorts,
} from './shared-ports.ts'

const ADDRESS = { kind: 'gateway', host: '127.0.0.1', port: 0 } as const

async function openPorts(t: TestContext, clock = createClock()) {
  const ports = new SharedPorts(clock)
  t.after(() => ports.close())
  const port = await ports.listen(ADDRESS, {})
  let unanswered = 0

  /** Adds a thread that sends its name on each connection. One without a name hangs. Returns a function that ends it. */
  const addThread = (name?: string, { isReady = true } = {}) => {
    const { port1, port2 } = new MessageChannel()
    const channel = new Channel<NoMethods, ConnectionMethods>(createMailbox(port1))
    const connections = createConnectionCount()
    if (name !== undefined) {
      port2.on('message', () => unanswered++)
      port1.on('message', () => unanswered--)
      const source = receiveConnections(new Channel<ConnectionMethods>(createMailbox(port2)), connections)
      source(ADDRESS, (socket) => socket.resume().write(name))
    }

    const closed = once(port1, 'close').then(() => channel.close())
    ports.add({ channel, connections, isReady: () => isReady }, closed)
    t.after(() => port1.close())
    return () => (port1.close(), closed)
  }

  const dial = () => {
    const socket = connect(port, ADDRESS.host)
    t.after(() => socket.destroy())
    return socket
  }
  const servedBy = async (): Promise<string> => {
    const name = String(await once(dial(), 'data'))
    // Let the thread's reply arrive, because until then it gets no other connection.
    do await setImmediate()
    while (unanswered > 0)
    return name
  }
  return { port, addThread, dial, servedBy }
}

test('SharedPorts passes each connection to the ready thread that has the fewest', async (t) => {
  // With a real clock, a slow reply would move the offer to the next thread.
  const { addThread, servedBy } = await openPorts(t, createVirtualClock())
  addThread('a')
  addThread('unready', { isReady: false })
  assert.deepEqual([await servedBy(), await servedBy()], ['a', 'a'])

  addThread('b')
  assert.deepEqual([await servedBy(), await servedBy(), await servedBy()], ['b', 'b', 'a'])
})

test('SharedPorts loses no connection to a thread that hangs', async (t) => {
  const { addThread, servedBy } = await openPorts(t)
  addThread()
  addThread('b')
  assert.deepEqual(await Promise.all([servedBy(), servedBy(), servedBy()]), ['b', 'b', 'b'])
})

test('SharedPorts keeps a connection waiting while the only thread hangs and is replaced', async (t) => {
  const { addThread, dial } = await openPorts(t)
  const end = addThread()
  const socket = dial()
  await once(socket, 'connect')

  await end()
  addThread('next')
  assert.equal(String(await once(socket, 'data')), 'next')
})

test('SharedPorts keeps a connection waiting for the first thread', async (t) => {
  const { addThread, dial } = await openPorts(t)
  const socket = dial()
  await once(socket, 'connect')
  await setImmediate()

  addThread('first')
  assert.equal(String(await once(socket, 'data')), 'first')
})

test('SharedPorts binds its port exclusively, and closes connections if the first thread is late', async (t) => {
  const clock = createVirtualClock()
  const { port, dial } = await openPorts(t, clock)
  await assert.rejects(new SharedPorts(createClock()).listen({ ...ADDRESS, port }, {}), {
    code: 'net/port-in-use',
  })

  const early = dial()
  await once(early, 'connect')
  await clock.advance(5_000)
  assert.deepEqual([await text(early), await text(dial())], ['', ''])
})
