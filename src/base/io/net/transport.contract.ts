/**
 * Contract tests for Transport. They run against real sockets, the in-memory transport and the simulated
 * network.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode, toFaultCode } from '#base/lib/fault.ts'
import type { Connection, Transport } from './transport.ts'

const SIZES = [0, 1, 3, 4, 5, 300, 0, 0, 65_535, 65_536, 70, 300_000, 2, 1_000_000, 9]

interface Rig {
  /** The transports of two processes. */
  readonly listening: Transport
  readonly calling: Transport
  readonly address: string
  end(): void | Promise<void>
}

/** Registers the contract tests. In each, `near` is the end that connected, and `far` the end that accepted. */
export function transportContract(name: string, open: () => Rig | Promise<Rig>): void {
  const scenario = (title: string, run: (near: Connection, far: Connection) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const { listening, calling, address, end } = await open()
      const accepted = Promise.withResolvers<Connection>()
      const listener = await listening.listen(address, accepted.resolve)

      try {
        const near = await calling.connect(listener.address, { timeoutMs: 60_000 })
        await run(near, await accepted.promise)
      } finally {
        await listener.close()
        await end()
      }
    })
  }
  const lossOf = (connection: Connection): Promise<unknown> =>
    new Promise((resolve) => connection.onLost(resolve))

  scenario(
    'a Fault from a handler closes the connection with that cause and stops delivery',
    async (near, far) => {
      const got: string[] = []
      const nearLoss = lossOf(near)
      const farLoss = lossOf(far)
      near.onMessage(() => {})
      far.onMessage((message) => {
        got.push(fromUtf8(message))
        if (got.length === 2) throw new Fault(toFaultCode('test/nonsense'), 'the second message is invalid')
      })

      for (const text of ['a', 'b', 'c', 'd']) near.send(utf8(text))
      assert.equal(faultCode(await farLoss), 'test/nonsense')
      await nearLoss
      assert.deepEqual(got, ['a', 'b'])
    },
  )

  scenario('a replaced handler receives no further messages', async (near, far) => {
    const got: string[] = []
    const done = Promise.withResolvers<void>()
    far.onMessage((first) => {
      got.push(`first:${fromUtf8(first)}`)
      far.onMessage((next) => {
        got.push(`second:${fromUtf8(next)}`)
        if (got.length === 3) done.resolve()
      })
    })

    for (const text of ['a', 'b', 'c']) near.send(utf8(text))
    await done.promise
    assert.deepEqual(got, ['first:a', 'second:b', 'second:c'])
  })

  for (const bytes of ['borrowed', undefined] as const)
    scenario(
      `a handler receives ${bytes === 'borrowed' ? 'borrowed' : 'owned'} messages of any size, also when sent in parts`,
      async (near, far) => {
        const messages = SIZES.map((length, seed) =>
          Uint8Array.from({ length }, (_, i) => (i * 7 + seed * 13) & 255),
        )
        far.onMessage(() => {
          for (let turn = 0; turn < 3; turn++)
            for (const message of messages)
              far.send(message.subarray(0, 7), message.subarray(7, 9_000), message.subarray(9_000))
        })

        const got: Uint8Array[] = []
        const all = Promise.withResolvers<void>()
        near.onMessage((message) => {
          got.push(bytes === 'borrowed' ? message.slice() : message)
          if (got.length === 3 * messages.length) all.resolve()
        }, bytes)

        near.send(new Uint8Array(1))
        await all.promise
        assert.deepEqual(got, [...messages, ...messages, ...messages])
      },
    )

  scenario("a message over the handler's size limit closes the connection", async (near, far) => {
    const got: number[] = []
    const loss = lossOf(far)
    far.onMessage((message) => void got.push(message.length), undefined, 1_000)

    for (const length of [1_000, 1_001, 5]) near.send(new Uint8Array(length))
    assert.equal(faultCode(await loss), 'net/protocol')
    assert.deepEqual(got, [1_000])
  })

  scenario('the parts of a message may be overwritten once drained resolves', async (near, far) => {
    // The operating system accepts the short message at once, while the long one exceeds its buffers.
    const lengths = [50_000, 20_000_000]
    const areIntact: boolean[] = []
    const all = Promise.withResolvers<void>()
    far.onMessage((message) => {
      areIntact.push(!message.includes(0))
      if (areIntact.length === lengths.length) all.resolve()
    })
    near.onMessage(() => {})

    for (const length of lengths) {
      const part = new Uint8Array(length).fill(1)
      near.send(part)
      await near.drained()
      part.fill(0)
    }
    await all.promise
    assert.deepEqual(areIntact, [true, true])
  })

  scenario('drained resolves when the queue is flushed or the connection is lost', async (near, far) => {
    far.onMessage(() => {})
    near.onMessage(() => {})

    near.send(new Uint8Array(3_000_000))
    await near.drained()
    assert.equal(near.queuedBytes(), 0)

    const lost = lossOf(near)
    near.send(new Uint8Array(3_000_000))
    far.close()
    await Promise.all([near.drained(), lost])
    await near.drained()
  })
}
