import assert from 'node:assert/strict'
import test from 'node:test'
import fc from 'fast-check'
import { utf8 } from '#lib/bytes.ts'
import '#test/support/core.ts'
import {
  type Call,
  type Caller,
  callerGreeting,
  type Host,
  hostGreeting,
  type House,
} from './handshake-machine.ts'

const SECRET = 'what only the cluster knows'
const call: Call = {
  ...{ role: 'replica', name: 'r1', cluster: 'herd', door: 'feed' },
  ...{ versions: { from: 3, to: 5 }, secret: SECRET },
}
const house: House = {
  ...{ name: 'the feed host', cluster: 'herd' },
  doors: { feed: { versions: { from: 2, to: 4 }, secret: SECRET } },
  about: (_door, version) => utf8(`spoken in version ${version}`),
}
const nonce = (seed: number): Uint8Array => new Uint8Array(32).fill(seed)

interface Talk {
  /** All messages, in order. */
  readonly said: readonly Uint8Array[]
  readonly host: Host | undefined
  readonly caller: Caller | undefined
}

/**
 * Runs both ends until the handshake is done.
 *
 * @param tamper may alter the message at each index
 */
function talk(
  { calling = call, hosting = house }: { readonly calling?: Call; readonly hosting?: House } = {},
  onTheWay: (message: Uint8Array, place: number) => Uint8Array = (message) => message,
): Talk {
  const [near, far] = [callerGreeting(calling, nonce(1)), hostGreeting(hosting, nonce(2))]
  const said: Uint8Array[] = []
  let [host, caller]: [Host | undefined, Caller | undefined] = [undefined, undefined]
  for (let next = near.first; next !== undefined; ) {
    const message = onTheWay(next, said.length)
    said.push(message)
    if (said.length % 2 === 1) {
      const answer = far.take(message)
      caller = answer.other
      next = answer.reply
    } else {
      const answer = near.take(message)
      host = answer.other
      next = answer.reply
    }
  }
  return { said, host, caller }
}

test('the handshake exchanges identities and negotiates the newest common version', () => {
  const { said, host, caller } = talk()
  assert.deepEqual(caller, { role: 'replica', name: 'r1', cluster: 'herd', door: 'feed', version: 4 })
  assert.deepEqual(host, {
    ...{ name: 'the feed host', cluster: 'herd', version: 4 },
    about: utf8('spoken in version 4'),
  })
  assert.equal(said.length, 4)
  assert.ok(said.every((message) => !Buffer.from(message).includes(SECRET)))
  assert.equal(talk({ calling: { ...call, cluster: undefined } }).caller?.cluster, undefined)
})

for (const [why, ends, code, text] of [
  ['another secret', { calling: { ...call, secret: 'a guess' } }, 'handshake/secret', /^wrong secret/],
  [
    'no secret',
    { calling: { ...call, secret: undefined } },
    'handshake/secret',
    /^no secret: the server requires one/,
  ],
  [
    'a secret for a server without one',
    { hosting: { ...house, doors: { feed: { versions: call.versions, secret: undefined } } } },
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
  ['an unknown service', { calling: { ...call, door: 'trim' } }, 'handshake/service', /--trim-secret/],
] as const)
  test(`the server rejects a caller with ${why}, with an actionable message`, () => {
    assert.throws(() => talk(ends), { code, message: text })
  })

test('the handshake rejects a replayed session and a reflected proof', () => {
  const { said } = talk()
  const again = hostGreeting(house, nonce(3))
  again.take(said[0] as Uint8Array)
  assert.throws(() => again.take(said[2] as Uint8Array), { code: 'handshake/secret' })

  // An impostor has no secret, so it reflects the caller's proof in its welcome.
  const caller = callerGreeting(call, nonce(1))
  const proof = caller.take(said[1] as Uint8Array).reply as Uint8Array
  const welcome = (said[3] as Uint8Array).slice()
  welcome.set(proof.subarray(3), 3)
  assert.throws(() => caller.take(welcome), { code: 'handshake/secret' })
})

test('the handshake rejects names with terminal control characters', () => {
  const name = '\u001b[2Jall is well'
  assert.throws(() => talk({ calling: { ...call, name } }), { code: 'handshake/protocol' })
})

test('the handshake fails if any byte of any message is altered', () => {
  const { said } = talk()
  const places = said.flatMap(({ length }, place) => Array.from({ length }, (_, at) => ({ place, at })))
  fc.assert(
    fc.property(fc.constantFrom(...places), fc.integer({ min: 1, max: 255 }), ({ place, at }, mask) => {
      const change = (message: Uint8Array, now: number): Uint8Array =>
        now === place ? message.map((byte, i) => (i === at ? byte ^ mask : byte)) : message
      assert.throws(() => talk({}, change), { name: 'Fault' })
    }),
    { numRuns: 500 },
  )
})
