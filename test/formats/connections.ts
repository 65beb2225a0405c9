/** Samples of what every connection begins with, and of the `status` service. */
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { PassThrough } from 'node:stream'
import {
  type ClusterReports,
  parseClusterReports,
  parseMemberReport,
} from '#cluster/status/reports/member-report.ts'
import { gatewayReport } from '#cluster/status/testing/reports.ts'
import type { HttpRequest } from '#base/io/net/http.ts'
import { type Destination, readPreamble, sendPreamble } from '#base/io/node/net/preamble.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { MessageOutbox } from '#base/io/node/net/message-outbox.ts'
import { MessageStream } from '#base/io/node/net/message-stream.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { startHeartbeats } from '#cluster/net/heartbeat.ts'
import { concatBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createRequestGuard, signRequest } from '#cluster/net/admin-auth.ts'
import { decodeHandshake, encodeHandshake } from '#cluster/net/handshake-codec.ts'
import {
  createCallerHandshake,
  createServerHandshake,
  PORT_OF,
  type ServiceName,
} from '#cluster/net/handshake-machine.ts'
import { HELLO_VERSION, STATUS_VERSIONS } from '#cluster/net/versions.ts'
import { parseAbout } from '#service/runtime/about.ts'
import {
  assertSame,
  bytesOf,
  each,
  type Format,
  hashOf,
  membersOf,
  messages,
  partOf,
  type Sample,
} from './sample.ts'

const config = { versions: { from: 6, to: 7 }, secret: 'the secret' }
const ends = () => ({
  caller: createCallerHandshake(
    { ...config, role: 'gateway', name: 'g1', cluster: 'c', service: 'link' },
    bytesOf(1, 32),
  ),
  server: createServerHandshake(
    () => ({ name: 'r1', cluster: 'c', services: { link: config }, about: () => bytesOf(3) }),
    bytesOf(2, 32),
  ),
})

/** A whole handshake, which fixes how the MACs are computed. */
const conversation: Sample = {
  name: 'conversation',
  write() {
    const { caller, server } = ends()
    const hello = caller.first ?? assert.fail()
    const challenge = server.take(hello).reply ?? assert.fail()
    const proof = caller.take(challenge).reply ?? assert.fail()
    return { hello, challenge, proof, welcome: server.take(proof).reply ?? assert.fail() }
  },
  check(parts) {
    const { caller, server } = ends()
    server.take(partOf(parts, 'hello'))
    caller.take(partOf(parts, 'challenge'))
    const connectionId = '0x176e286e034dac9ced79004d25f1da50bc9eb6ac059ee100091933f123ec4120'
    const common = { cluster: 'c', version: 7, connectionId }
    assertSame(server.take(partOf(parts, 'proof')).other, {
      ...common,
      role: 'gateway',
      name: 'g1',
      service: 'link',
    })
    assertSame(caller.take(partOf(parts, 'welcome')).other, { ...common, name: 'r1', about: bytesOf(3) })
  },
}

const request = { method: 'POST', target: '/maintenance', body: utf8('{}') }
const guardOf = () => {
  const guard = createRequestGuard(config.secret, { bytes: (length: number) => bytesOf(1, length) } as never)
  return (headers: object) => guard({ ...request, headers } as HttpRequest)
}
const signedRequest: Sample = {
  name: 'signedRequest',
  write() {
    const challenge = String(guardOf()({})?.headers?.['www-authenticate'])
    return {
      challenge: utf8(challenge),
      authorization: utf8(String(signRequest(challenge, config.secret, request))),
    }
  },
  check(parts) {
    const guard = guardOf()
    assert.equal(guard({})?.status, 401)
    assert.equal(guard({ authorization: fromUtf8(partOf(parts, 'authorization')) }), undefined)
  },
}

const preamble = {
  encode(destination: Destination): Uint8Array {
    const socket = new PassThrough()
    sendPreamble(socket as unknown as Socket, destination)
    return socket.read()
  },
  decode: (bytes: Uint8Array) =>
    new Promise((resolve) =>
      readPreamble(new PassThrough().end(bytes) as unknown as Socket, ({ service, thread }) =>
        resolve({ service, thread }),
      ),
    ),
}

const framing = {
  encode(message: Uint8Array): Uint8Array {
    const socket = new PassThrough()
    const outbox = new MessageOutbox(socket as unknown as Socket)
    outbox.put([message])
    outbox.flush()
    return socket.read()
  },
  decode: (bytes: Uint8Array) =>
    new Promise((resolve) => {
      const stream = new MessageStream()
      stream.deliverTo(resolve, undefined, bytes.length)
      stream.freeSpace().set(bytes)
      stream.commit(bytes.length)
      resolve('no message')
    }),
}

/** Returns a connection that keeps what is sent on it, and on which the test delivers messages. */
export function openLoop() {
  const loop = { sent: [] as Uint8Array[], deliver: (_message: Uint8Array): void => assert.fail() }
  const connection: Connection = {
    peer: 'a:1',
    send: (...parts) => void loop.sent.push(concatBytes(...parts)),
    onMessage: (handler) => void (loop.deliver = handler),
    queuedBytes: () => 0,
    drained: async () => {},
    onLost() {},
    close() {},
  }
  return Object.assign(loop, { connection })
}

async function startBeating() {
  const loop = openLoop()
  const clock = createVirtualClock()
  const peer = { direction: 'inbound', service: 'link', role: 'gateway', name: 'g1', address: 'a:1' } as const
  const connection = startHeartbeats(loop.connection, peer, { clock, onSilent() {} })
  connection.onMessage(() => assert.fail('a heartbeat must not reach the service'))
  await clock.advance(1_000)
  return { loop, connection }
}
const heartbeats: Sample = {
  name: 'heartbeats',
  async write() {
    const { sent, deliver } = (await startBeating()).loop
    const [ping = assert.fail(), keepAlive = assert.fail()] = sent
    deliver(ping)
    return { ping, keepAlive, pong: sent.at(-1) ?? assert.fail() }
  },
  async check(parts) {
    const { loop, connection } = await startBeating()
    for (const name of ['keepAlive', 'pong', 'ping']) loop.deliver(partOf(parts, name))
    assertSame(loop.sent.at(-1), partOf(parts, 'pong'))
    assert.notEqual(connection.roundTrip.smoothedMs(), undefined)
  },
}

const HANDSHAKE: Format = {
  name: 'handshake',
  version: HELLO_VERSION,
  samples: [
    conversation,
    signedRequest,
    heartbeats,
    ...messages('framing', framing, { message: bytesOf(1) }),
    ...messages(
      'preamble',
      preamble,
      each('service', Object.keys(PORT_OF) as ServiceName[], (service) => ({ service, thread: 258 })),
    ),
    ...messages(
      'message',
      {
        encode: encodeHandshake,
        decode: decodeHandshake,
        kinds: membersOf('cluster/net/handshake-codec.ts', 'const KINDS = '),
      },
      {
        hello: {
          kind: 'hello',
          role: 'master',
          name: 'm1',
          cluster: '',
          service: 'feed',
          versions: { from: 1, to: 258 },
          nonce: bytesOf(1, 32),
        },
        challenge: { kind: 'challenge', version: 258, nonce: bytesOf(2, 32) },
        proof: { kind: 'proof', mac: bytesOf(3, 32) },
        welcome: {
          kind: 'welcome',
          mac: bytesOf(4, 32),
          name: 'feed',
          cluster: 'c',
          about: utf8('identity'),
        },
        rejected: { kind: 'rejected', code: 'handshake/secret', message: 'wrong secret' },
      },
    ),
  ],
}

/** For messages whose sender only calls `JSON.stringify`. Their types keep the samples and the sender in step. */
export const asJson = (value: unknown): Uint8Array => utf8(JSON.stringify(value))

const counters = {
  cpuSeconds: 1.5,
  memoryBytes: 2,
  diskBytes: 3,
  rollbacks: 4,
  latency: { eth_call: [5, 6] },
}
const member = { conditions: [], peers: [], members: [] }
const REPORTS = {
  master: {
    name: 'm1',
    role: 'master',
    address: 'a:1',
    aliases: ['b:1'],
    conditions: ['master/local-store'],
    failingJobs: ['feed-checkpoint'],
    notReadyReason: 'starting',
    isFeedNew: true,
    lowDisk: { path: '/data', freeBytes: 1, isFull: false },
    damage: 'a file',
    head: 2,
    feedHead: 3,
    blocks: [
      {
        number: 2,
        hash: hashOf(2),
        parent: hashOf(1),
        transactions: 4,
        timestampMs: 5,
        seenAt: 6,
        published: { at: 7, bytes: 8 },
      },
    ],
    counters,
    clientCounters: counters,
    wallMs: 9,
    ageMs: 10,
    peers: [
      {
        service: 'feed',
        role: 'feed',
        name: 'feed',
        address: 'c:1',
        isConnected: false,
        forMs: 11,
        roundTripMs: 12,
        error: 'refused',
      },
    ],
    members: [{ name: 'r1', role: 'replica', address: 'd:1', hasLeft: true }],
  },
  gateway: { ...member, name: 'g1', role: 'gateway', address: 'a:2', gateway: gatewayReport() },
  control: {
    ...member,
    name: 'c1',
    role: 'control',
    address: 'a:3',
    control: { leader: null, members: ['a:3'] },
  },
  withRelease: { ...member, name: 'r1', role: 'replica', address: 'a:4', release: '0.2.0+2c01dcf47' },
  withLoad: {
    ...member,
    name: 'g1',
    role: 'gateway',
    address: 'a:5',
    load: {
      cores: 1,
      callsPerSecond: 2,
      queuedCalls: 3,
      hitRatio: 0.4,
      saturation: 0.5,
      clientRequestsPerSecond: { fetch: 6 },
    },
    clientId: 'node',
    consumers: [{ kind: 'key', name: 'shop', reason: 'sends a transaction', calls: 7 }],
  },
  withGrowth: { ...member, name: 'feed', role: 'feed', address: 'a:6', diskBytesPerDay: -8 },
} satisfies Record<string, ClusterReports['reports'][number]>

const STATUS: Format = {
  name: 'status',
  version: STATUS_VERSIONS.to,
  samples: [
    ...messages<NonNullable<ReturnType<typeof parseAbout>>>(
      'about',
      { encode: asJson, decode: parseAbout },
      {
        full: { release: '0.2.0', wallMs: 1, fileDigest: 'ab' },
      },
    ),
    ...messages('report', { encode: asJson, decode: (bytes) => parseMemberReport(fromUtf8(bytes)) }, REPORTS),
    ...messages<ClusterReports>(
      'cluster',
      { encode: asJson, decode: (bytes) => parseClusterReports(fromUtf8(bytes)) },
      {
        full: {
          reports: [REPORTS.control],
          unheard: [{ address: 'a:1', isRefused: true, failures: [{ from: null, error: 'refused' }] }],
        },
      },
    ),
  ],
}

export const CONNECTION_FORMATS = [HANDSHAKE, STATUS]
