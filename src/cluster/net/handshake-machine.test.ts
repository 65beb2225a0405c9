import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { utf8 } from '#base/lib/bytes.ts'
import '#test/support/wasm.ts'
import {
  type ServiceRequest,
  type Caller,
  createCallerHandshake,
  type ServerInfo,
  createServerHandshake,
  type ServerIdentity,
} from './handshake-machine.ts'
import { encodeHandshake } from './handshake-codec.ts'

const SECRET = 'what only the cluster knows'
const call: ServiceRequest = {
  role: 'replica',
  name: 'r1',
  cluster: 'herd',
  service: 'feed',
  versions: { from: 3, to: 5 },
  secret: SECRET,
}
const server: ServerIdentity = {
  name: 'the feed host',
  cluster: 'herd',
  services: { feed: { versions: { from: 2, to: 4 }, secret: SECRET } },
  about: (_service, version) => utf8(`spoken in version ${version}`),
}
const nonce = (seed: number): Uint8Array => new Uint8Array(32).fill(seed)

interface HandshakeRun {
  /** All messages, in order. */
  readonly messages: readonly Uint8Array[]
  readonly host: ServerInfo | undefined
  readonly caller: Caller | undefined
}

/**
 * Runs both ends until the handshake is done.
 *
 * @param tamper may alter the message at each index
 */
function runHandshake(
  {
    calling = call,
    hosting = server,
  }: { readonly calling?: ServiceRequest; readonly hosting?: ServerIdentity } = {},
  tamper: (message: Uint8Array, index: number) => Uint8Array = (message) => message,
): HandshakeRun {
  const near = createCallerHandshake(calling, nonce(1))
  const far = createServerHandshake(() => hosting, nonce(2))
  const messages: Uint8Array[] = []
  let host: ServerInfo | undefined
  let caller: Caller | undefined
  for (let next = near.first; next !== undefined;) {
    const message = tamper(next, messages.length)
    messages.push(message)
    if (messages.length % 2 === 1) {
      const response = far.take(message)
      caller = response.other
      next = response.reply
    } else {
      const response = near.take(message)
      host = response.other
      next = response.reply
    }
  }
  return { messages, host, caller }
}

test('the handshake exchanges identities and negotiates the newest common version', () => {
  const { messages, host, caller } = runHandshake()
  const connectionId = host?.connectionId ?? ''
  assert.match(connectionId, /^0x[\da-f]{64}$/)
  assert.deepEqual(caller, {
    role: 'replica',
    name: 'r1',
    cluster: 'herd',
    service: 'feed',
    version: 4,
    connectionId,
  })
  assert.deepEqual(host, {
    name: 'the feed host',
    cluster: 'herd',
    version: 4,
    about: utf8('spoken in version 4'),
    connectionId,
  })
  assert.equal(messages.length, 4)
  assert.ok(messages.every((message) => !Buffer.from(message).includes(SECRET)))
  assert.equal(runHandshake({ calling: { ...call, cluster: undefined } }).caller?.cluster, undefined)
})

for (const [reason, ends, code, text] of [
  ['another secret', { calling: { ...call, secret: 'a guess' } }, 'handshake/secret', /^wrong secret/],
  [
    'no secret',
    { calling: { ...call, secret: undefined } },
    'handshake/secret',
    /^no secret: the server requires one/,
  ],
  [
    'a secret for a server without one',
    { hosting: { ...server, services: { feed: { versions: call.versions, secret: undefined } } } },
    'handshake/secret',
    /the server has none/,
  ],
  [
    'versions that the server does not support',
    { calling: { ...call, versions: { from: 5, to: 6 } } },
    'handshake/version',
    /upgrade the older one, r1 supports 5–6, the feed host 2–4/,
  ],
  ['another cluster', { calling: { ...call, cluster: 'flock' } }, 'handshake/cluster', /r1 belongs to flock/],
  ['an unknown service', { calling: { ...call, service: 'trim' } }, 'handshake/service', /--trim-secret/],
] as const)
  test(`the server rejects a caller with ${reason}, with an actionable message`, () => {
    assert.throws(() => runHandshake(ends), { code, message: text })
  })

test('the handshake rejects a replayed session and a reflected proof', () => {
  const { messages } = runHandshake()
  const again = createServerHandshake(() => server, nonce(3))
  again.take(messages[0] as Uint8Array)
  assert.throws(() => again.take(messages[2] as Uint8Array), { code: 'handshake/secret' })

  // An impostor has no secret, so it reflects the caller's proof in its welcome.
  const caller = createCallerHandshake(call, nonce(1))
  const proof = caller.take(messages[1] as Uint8Array).reply as Uint8Array
  const welcome = (messages[3] as Uint8Array).slice()
  welcome.set(proof.subarray(3), 3)
  assert.throws(() => caller.take(welcome), { code: 'handshake/secret' })
})

test('the handshake rejects names with terminal control characters', () => {
  const name = '\u001b[2Jall is well'
  assert.throws(() => runHandshake({ calling: { ...call, name } }), { code: 'handshake/protocol' })
})

test('the handshake fails if any byte of any message is altered', async () => {
  const { messages } = runHandshake()
  const positions = messages.flatMap(({ length }, index) =>
    Array.from({ length }, (_, at) => ({ index, at })),
  )
  await fc.assert(
    fc.property(fc.constantFrom(...positions), fc.integer({ min: 1, max: 255 }), ({ index, at }, mask) => {
      const change = (message: Uint8Array, now: number): Uint8Array =>
        now === index ? message.map((byte, i) => (i === at ? byte ^ mask : byte)) : message
      assert.throws(() => runHandshake({}, change), { name: 'Fault' })
    }),
    { numRuns: 500 },
  )
})

test('either end reports why its peer gave up, at every step', () => {
  const rejection = encodeHandshake({ kind: 'rejected', code: 'net/timeout', message: 'timed out' })
  for (const step of runHandshake().messages.keys())
    assert.throws(() => runHandshake({}, (message, index) => (index === step ? rejection : message)), {
      code: 'net/timeout',
      message: /timed out/,
    })
})

test('the handshake succeeds between neighbouring rounds of a rotation, and never with a secret that the server lacks', () => {
  const rounds = ['old', 'old\nnew', 'new\r\n\r\nold\n', 'new']
  for (const [i, secret] of rounds.entries()) {
    const hosting = { ...server, services: { feed: { versions: call.versions, secret } } }
    const connect = (own: string | undefined) => runHandshake({ calling: { ...call, secret: own }, hosting })
    for (const own of rounds.slice(Math.max(0, i - 1), i + 2)) assert.ok(connect(own).host)
    for (const own of [undefined, 'old', 'new', 'other'].filter((one) => !secret.includes(String(one))))
      assert.throws(() => connect(own), { code: 'handshake/secret' })
  }
})
