import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { createPendingListener } from './listen.ts'

test('the pending listener backs off from a node that rejects subscriptions, without leaking connections', async () => {
  let dialled = 0
  const webSocket: WebSocketClient = {
    async connect() {
      dialled++
      let deliver = (_text: string): void => {}
      return {
        send: (text) =>
          deliver(JSON.stringify({ id: JSON.parse(text).id, error: { code: -32601, message: 'no' } })),
        onMessage: (handler) => void (deliver = handler),
        onLost() {},
        close() {},
      }
    },
  }
  const virtual = createVirtualClock()
  const clock = { ...virtual, sleep: (ms: number) => virtual.sleep(ms) } // its pauses would add listeners
  const options = { url: 'ws://client', timeoutMs: 1_000 }
  const deps = { clock, random: createPrng(1), webSocket, log: silent }
  const client = createExecutionClient(options, { ...deps, http: { request: () => assert.fail('no HTTP') } })
  const { signal } = new AbortController()
  void client.run(() => {}, signal)
  void createPendingListener(options, { ...deps, client })(
    { form: 'hash', onSubscribed() {}, onTransaction() {} },
    signal,
  )
  await clock.advance(60_000)
  assert(dialled >= 6 && dialled <= 8, `${dialled} connections`)
  assert(client.connected(), 'calls need no subscription')
  assert.equal(getEventListeners(signal, 'abort').length, 1, 'only the open connection listens')
})

test('the pending listener asks for full transactions, and accepts hashes from a node without them', async () => {
  const hash = `0x${'1'.repeat(64)}`
  for (const client of ['supports', 'ignores', 'rejects']) {
    let deliver = (_text: string): void => {}
    const send = (text: string): void => {
      const { id, params } = JSON.parse(text)
      const isFull = params[1] === true
      if (isFull && client === 'rejects')
        return deliver(JSON.stringify({ id, error: { code: -32602, message: 'too many arguments' } }))
      deliver(JSON.stringify({ id, result: '0x1' }))
      const result =
        isFull && client === 'supports' ? { hash, nonce: '0x7', input: `0x${'00'.repeat(20_000)}` } : hash
      deliver(JSON.stringify({ method: 'eth_subscription', params: { subscription: '0x1', result } }))
    }
    const webSocket: WebSocketClient = {
      connect: async () => ({
        send,
        onMessage: (handler) => void (deliver = handler),
        onLost() {},
        close() {},
      }),
    }
    const clock = createVirtualClock()
    const deps = { clock, random: createPrng(1), webSocket, log: silent, client: { call: assert.fail } }
    const received: unknown[] = []
    void createPendingListener({ url: 'ws://client', timeoutMs: 1_000 }, deps)(
      {
        form: 'full',
        onSubscribed() {},
        onTransaction: (one, json) => received.push(one, json && JSON.parse(json).nonce),
      },
      new AbortController().signal,
    )
    await clock.advance(10)
    assert.deepEqual(received, [hash, client === 'supports' ? '0x7' : undefined], client)
  }
})
