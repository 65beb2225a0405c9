import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import { Channel, type ChannelMailbox, type ChannelMessage, unlessClosed } from './channel.ts'
import { mailboxPair } from './testing/mailbox-pair.ts'

interface Echo {
  echo(value: number): number | Promise<number>
  bytes(): Uint8Array<ArrayBuffer>
}

/** Connects two channels whose messages are cloned, as between threads. */
function connect() {
  const open = (mailbox: ChannelMailbox) =>
    new Channel<Echo, Echo>(
      {
        ...mailbox,
        post: (message, transfer = []) =>
          mailbox.post(structuredClone(message, { transfer: transfer as ArrayBuffer[] })),
      },
      { bytes: ({ buffer }) => [buffer] },
    )
  const [near, far] = mailboxPair<ChannelMessage>()
  return { near: open(near), far: open(far) }
}

test('a misspelt fault code does not compile, but an unknown code from a peer passes through', async () => {
  // @ts-expect-error: the code is 'state-sync/no-source'
  assert.ok(new Fault('state-sync/no-sources', 'misspelt'))

  const { near, far } = connect()
  far.serve({ echo: () => Promise.reject(new Fault(toFaultCode('newer/release'), 'not in this table')) })
  await assert.rejects(near.request('echo', 1), { name: 'Fault', code: 'newer/release' })
})

test('Channel gives each call its own reply, in both directions and in any order', () =>
  fc.assert(
    fc.property(fc.scheduler(), fc.array(fc.boolean()), async (scheduler, directions) => {
      const { near, far } = connect()
      for (const side of [near, far])
        side.serve({ echo: (value) => scheduler.schedule(Promise.resolve(value)) })
      const calls = directions.map((isNear, i) => (isNear ? near : far).request('echo', i))
      assert.deepEqual(await scheduler.waitFor(Promise.all(calls)), [...directions.keys()])
      assert.equal(near.openCalls + far.openCalls, 0)
    }),
  ))

test('Channel keeps a Fault a Fault and a bug a bug, whether it is thrown or rejected', async () => {
  const { near, far } = connect()
  const fault = new Fault('feed/lost', 'lost', { position: 7 })
  const bug = new TypeError('wrong')
  for (const raise of [(error: Error) => assert.fail(error), (error: Error) => Promise.reject(error)]) {
    far.serve({ echo: (value) => raise(value === 0 ? fault : bug) })
    await assert.rejects(unlessClosed(near.request('echo', 0)), fault)
    await assert.rejects(near.request('echo', 1), { name: 'Error', message: 'wrong', stack: bug.stack })
  }
})

test('Channel moves the listed buffers of a result instead of copying them', async () => {
  const { near, far } = connect()
  const bytes = Uint8Array.of(1, 2)
  far.serve({ bytes: () => bytes })
  assert.deepEqual(await near.request('bytes', undefined), Uint8Array.of(1, 2))
  assert.ok(bytes.buffer.detached)
})

test('a closed Channel rejects open and later calls, and serves nothing', async () => {
  const { near, far } = connect()
  const served: number[] = []
  near.serve({ echo: (value) => served.push(value) })
  far.serve({ echo: (value) => value })
  const open = near.request('echo', 1)
  near.close()
  far.notify('echo', 2)
  await assert.rejects(open, { code: 'scope/closed' })
  assert.equal(await unlessClosed(near.request('echo', 3)), undefined)
  assert.deepEqual(served, [])
})
