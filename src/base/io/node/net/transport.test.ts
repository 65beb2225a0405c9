import assert from 'node:assert/strict'
import { once } from 'node:events'
import net from 'node:net'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Connection } from '#base/io/net/transport.ts'
import { transportContract } from '#base/io/net/transport.contract.ts'
import { CLOSE_TIMEOUT_MS } from './connection.ts'
import { sendPreamble } from './preamble.ts'
import { waitFor } from '#test/support/wait.ts'
import { createResolver, SILENT_LOOKUP_MS, SLOW_LOOKUP_MS } from './resolver.ts'
import { loadAddon } from '#service/runtime/wasm.ts'
import { openScope } from '#base/lib/scope.ts'
import { createThreadChannel, receiveSockets, WAITING_SOCKETS_MAX } from './thread-channel.ts'
import { createSocketReceiver, createTransport } from './transport.ts'

transportContract('TCP', () => ({
  listening: createTransport(),
  calling: createTransport(),
  address: '127.0.0.1:0',
  end: () => {},
}))

const SIZES = [0, 1, 3, 4, 5, 300, 0, 0, 65_535, 65_536, 70, 300_000, 2, 1_000_000, 9]

const filled = (length: number, seed: number): Uint8Array =>
  Uint8Array.from({ length }, (_, i) => (i * 7 + seed * 13) & 255)
const MESSAGES = SIZES.map(filled)

/** Listens and collects `count` messages from the first connection. */
async function receive(count: number, send: (address: string) => Promise<unknown>): Promise<Uint8Array[]> {
  const got: Uint8Array[] = []
  const all = Promise.withResolvers<void>()
  const listener = await createTransport().listen('127.0.0.1:0', (connection: Connection) => {
    connection.onLost((cause) => all.reject(cause ?? new Error('lost')))
    connection.onMessage((message) => {
      got.push(message)
      if (got.length === count) all.resolve()
    })
  })
  try {
    await send(listener.address)
    await all.promise
    return got
  } finally {
    await listener.close()
  }
}

test('messages of any size arrive complete and in order, however many are sent at once', async () => {
  const got = await receive(MESSAGES.length * 3, async (address) => {
    const connection = await createTransport().connect(address, { timeoutMs: 10_000 })
    connection.onMessage(() => {})
    for (const message of MESSAGES) connection.send(message)
    for (const message of MESSAGES) {
      connection.send(message)
      await new Promise((resolve) => setImmediate(resolve))
    }
    for (const message of MESSAGES) connection.send(message)
  })
  assert.deepEqual(got, [...MESSAGES, ...MESSAGES, ...MESSAGES])
})

test('waiting for a closed connection to drain loses nothing that it has queued', async () => {
  const large = new Uint8Array(1_000_000).fill(1)
  const got = await receive(20, async (address) => {
    const connection = await createTransport().connect(address, { timeoutMs: 10_000 })
    connection.onMessage(() => {})
    for (let i = 0; i < 20; i++) connection.send(large)

    connection.close()
    await connection.drained()
  })
  assert.ok(got.every((message) => message.length === large.length))
})

test('messages are reassembled from any fragmentation, and later reads do not overwrite them', async () => {
  const small = SIZES.filter((size) => size < 1_000).map(filled)
  const stream = Buffer.concat(
    small.flatMap((message) => {
      const length = Buffer.alloc(4)
      length.writeUInt32LE(message.length)
      return [length, message]
    }),
  )
  for (const step of [1, 2, 3, 7, 64, stream.length]) {
    const got = await receive(small.length, async (address) => {
      const [host, port] = address.split(':') as [string, string]
      const socket = net.connect({ host, port: Number(port), noDelay: true })
      await once(socket, 'connect')
      for (let at = 0; at < stream.length; at += step) {
        socket.write(stream.subarray(at, at + step))
        await new Promise((resolve) => setImmediate(resolve))
      }
    })
    assert.deepEqual(got, small, `in steps of ${step}`)
  }
})

test('queued bytes are not overwritten by later sends', async () => {
  const sent = Promise.withResolvers<void>()
  const messages = Array.from({ length: 400 }, (_, i) => filled(30_000, i))
  const send = (connection: Connection, next: number): void => {
    const message = messages[next]
    if (message === undefined) return sent.resolve()
    connection.send(message)
    setImmediate(() => send(connection, next + 1))
  }
  let queuedBytes = (): number => 0
  const listener = await createTransport().listen('127.0.0.1:0', (connection) => {
    queuedBytes = connection.queuedBytes
    send(connection, 0)
  })
  const [host, port] = listener.address.split(':') as [string, string]
  const socket = net.connect({ host, port: Number(port) })
  sendPreamble(socket, { service: '', thread: 0 })
  await sent.promise
  assert(queuedBytes() > 0, 'more than a socket holds')
  let left = messages.length * 30_004
  const got: Buffer[] = []
  for await (const bytes of socket as AsyncIterable<Buffer>) {
    got.push(bytes)
    if ((left -= bytes.length) === 0) break
  }
  const all = Buffer.concat(got)
  messages.forEach((message, i) =>
    assert.deepEqual(new Uint8Array(all.subarray(30_004 * i + 4, 30_004 * (i + 1))), message),
  )
  await listener.close()
})

test('a length prefix over the limit closes the connection', async () => {
  await assert.rejects(
    receive(1, async (address) => {
      const [host, port] = address.split(':') as [string, string]
      const socket = net.connect({ host, port: Number(port) })
      socket.on('error', () => {})
      socket.write(Buffer.from([255, 255, 255, 255, 1]))
    }),
    /over the limit of 67108864/,
  )
})

test('close ends a connection even if the peer reads nothing', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const accepted = Promise.withResolvers<Connection>()
  const listener = await createTransport().listen('127.0.0.1:0', accepted.resolve)
  const [host, port] = listener.address.split(':') as [string, string]
  const socket = net.connect({ host, port: Number(port) })
  socket.on('error', () => {}) // a reset
  sendPreamble(socket, { service: '', thread: 0 })
  const connection = await accepted.promise
  const lost = new Promise((resolve) => connection.onLost(resolve))
  connection.send(new Uint8Array(40_000_000))
  connection.close()
  await new Promise((resolve) => setImmediate(resolve))
  t.mock.timers.tick(CLOSE_TIMEOUT_MS)
  await lost
  assert.ok(connection.queuedBytes() === 0)
  socket.destroy()
  await listener.close()
})

test('connect resolves the name each time, tries all its addresses, and survives a failure of DNS', async (t) => {
  const listener = await createTransport().listen('127.0.0.1:0', () => {})
  t.after(() => listener.close())
  let addresses: readonly string[] = []
  const resolver = createResolver(async () => {
    if (addresses.length === 0) throw Object.assign(new Error(), { code: 'EAI_AGAIN' })
    return addresses.map((address) => ({ address, family: 4 }))
  })
  const connect = () =>
    createTransport(undefined, resolver).connect(listener.address.replace(/.*:/, 'peer:'), {
      timeoutMs: 60_000,
    })
  await assert.rejects(connect(), { code: 'net/unreachable', message: /DNS lookup failed/ })
  addresses = ['127.0.0.2']
  await assert.rejects(connect(), { code: 'net/unreachable', message: /refused/ })
  for (addresses of [['127.0.0.2', '127.0.0.1'], []]) {
    const connection = await connect()
    connection.close()
    assert.equal(connection.isSameHost, true)
  }
})

test('a slow DNS lookup is shared, and the previous addresses are used meanwhile', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const lookups: ((address: string) => void)[] = []
  const resolve = createResolver(
    () => new Promise((found) => lookups.push((address) => found([{ address, family: 4 }]))),
  )
  const addressOf = async (): Promise<unknown> => (await resolve('peer'))[0]?.address
  const first = addressOf()
  lookups[0]?.('old')
  assert.equal(await first, 'old')
  const meanwhile = Promise.all([addressOf(), addressOf(), addressOf()])
  t.mock.timers.tick(SLOW_LOOKUP_MS)
  assert.deepEqual([await meanwhile, lookups.length], [['old', 'old', 'old'], 2])
  const last = addressOf()
  lookups[1]?.('new')
  assert.equal(await last, 'new')
})

test('while DNS is silent, retries for a new name fail with its error until a lookup succeeds', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const lookups: PromiseWithResolvers<{ address: string; family: number }[]>[] = []
  const resolve = createResolver(() => (lookups[lookups.length] = Promise.withResolvers()).promise)
  const silence = { code: 'EAI_AGAIN' }
  const first = resolve('peer')
  t.mock.timers.tick(SILENT_LOOKUP_MS)
  await assert.rejects(resolve('peer'), silence)
  lookups[0]?.reject(Object.assign(new Error(), silence))
  await assert.rejects(first, silence)
  await assert.rejects(resolve('peer'), silence)
  lookups[1]?.resolve([{ address: 'found', family: 4 }])
  await new Promise(setImmediate)
  const last = resolve('peer')
  t.mock.timers.tick(SLOW_LOOKUP_MS)
  assert.equal((await last)[0]?.address, 'found')
})

test('receivedBytes counts the bytes of a message that is still incomplete', async (t) => {
  const accepted = Promise.withResolvers<Connection>()
  const listener = await createTransport().listen('127.0.0.1:0', accepted.resolve)
  t.after(() => listener.close())
  const socket = net.connect(Number(listener.address.split(':')[1]), '127.0.0.1')
  socket.on('error', () => {}).write(Uint8Array.of(0, 0, 64, 0, 1, 2, 3))
  const connection = await accepted.promise
  connection.onMessage(() => assert.fail('the message has 4 MiB'))
  await waitFor('seven bytes', 30_000, () => connection.receivedBytes?.() === 7 || undefined)
})

for (const [how, addon] of [
  ['as a descriptor', loadAddon()],
  ['through a relay', undefined],
] as const)
  test(`a socket that is diverted ${how} loses no bytes, and its end is noticed`, async () => {
    await using scope = openScope('test')
    const channel = createThreadChannel(addon)
    scope.defer(() => channel.close())
    const receiver = createSocketReceiver()
    const lost = Promise.withResolvers<unknown>()
    await receiver.listen('127.0.0.1:0', (connection) => {
      connection.onMessage((message) => connection.send(message))
      connection.onLost(lost.resolve)
    })
    await receiveSockets(channel.end, receiver.receive, scope)
    const destinations: string[] = []
    const listener = await createTransport(undefined, undefined, (arrival) => {
      destinations.push(`${arrival.service} ${arrival.thread}`)
      return channel.send(arrival)
    }).listen('127.0.0.1:0', () => assert.fail('the listener got a diverted socket'))
    scope.defer(() => listener.close())

    const connection = await createTransport().connect(`${listener.address}#300`, {
      timeoutMs: 10_000,
      service: 'link',
    })
    const messages = [filled(10, 1), filled(300_000, 2), filled(1, 3)]
    const echoed: Uint8Array[] = []
    const done = Promise.withResolvers<void>()
    connection.onMessage((message) => echoed.push(message) === messages.length && done.resolve())
    for (const message of messages) connection.send(message)
    connection.flush?.()
    await done.promise
    assert.deepEqual([destinations, echoed], [['link 300'], messages])
    connection.close()
    await lost.promise
  })

test('diverted sockets that share a read buffer keep their bytes apart, even before a handler is set', async (t) => {
  const addon = loadAddon()
  if (addon === undefined) return t.skip('needs the native addon')
  await using scope = openScope('test')
  const channel = createThreadChannel(addon)
  scope.defer(() => channel.close())
  const receiver = createSocketReceiver()
  const accepted: Connection[] = []
  const listening = await receiver.listen('127.0.0.1:0', (connection) => accepted.push(connection))
  scope.defer(() => listening.close())
  await receiveSockets(channel.end, receiver.receive, scope)
  const listener = await createTransport(undefined, undefined, channel.send).listen('127.0.0.1:0', () => {})
  scope.defer(() => listener.close())

  // The first half of each message arrives with the preamble, and the second after the socket was diverted.
  const messages = [filled(2_000, 1), filled(2_000, 2)]
  for (const [i, message] of messages.entries()) {
    const socket = net.connect(Number(listener.address.split(':')[1]), '127.0.0.1').on('error', () => {})
    scope.defer(() => void socket.destroy())
    const preamble = Buffer.from('\0DRV\0\0\0', 'latin1')
    socket.write(
      Buffer.concat([preamble, new Uint8Array(Uint32Array.of(2_000).buffer), message.subarray(0, 1_000)]),
    )
    while (accepted.length === i) await sleep(1)
    await new Promise((resolve) => socket.write(message.subarray(1_000), resolve))
  }
  await sleep(10)

  const received = accepted.map((connection) => new Promise((resolve) => connection.onMessage(resolve)))
  assert.deepEqual(await Promise.all(received), messages)
})

test('a thread that takes no sockets holds a limited number, which are closed when it exits', async (t) => {
  const addon = loadAddon()
  if (addon === undefined) return t.skip('needs the native addon')
  const channel = createThreadChannel(addon)
  const kept = Promise.withResolvers<void>()
  const listener = await createTransport(undefined, undefined, channel.send).listen('127.0.0.1:0', () =>
    kept.resolve(),
  )
  const ends: Promise<unknown>[] = []
  for (let i = 0; i <= WAITING_SOCKETS_MAX; i++) {
    const connection = await createTransport().connect(listener.address, { timeoutMs: 10_000 })
    connection.onMessage(() => {})
    ends.push(new Promise((resolve) => connection.onLost(resolve)))
  }
  await kept.promise
  channel.close()
  await listener.close()
  await Promise.all(ends)
})

test('connect fails with a Fault if the peer is gone when the preamble is written', async (t) => {
  const listener = await createTransport().listen('127.0.0.1:0', () => {})
  t.after(() => listener.close())
  t.mock.method(net.Socket.prototype, 'write', function (this: net.Socket) {
    this.destroy(new Error('write EPIPE'))
  })
  await assert.rejects(createTransport().connect(listener.address, { timeoutMs: 10_000 }), {
    code: 'net/unreachable',
  })
})
