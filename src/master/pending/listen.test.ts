import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import type { WebSocketClient } from '#io/net/web-socket.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { createPendingListener } from './listen.ts'

test('the pending listener backs off from a client that rejects subscriptions, without leaking connections', async () => {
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
  void createPendingListener(options, { ...deps, client })({ onSubscribed() {}, onTransaction() {} }, signal)
  await clock.advance(60_000)
  assert(dialled >= 6 && dialled <= 8, `${dialled} connections`)
  assert(client.connected(), 'calls need no subscription')
  assert.equal(getEventListeners(signal, 'abort').length, 1, 'only the open connection listens')
})
