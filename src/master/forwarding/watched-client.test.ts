import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { watchClient } from './watched-client.ts'

test('watchClient reports a node as silent after a second without any response, until it responds again', async () => {
  const clock = createVirtualClock()
  const waiting: PromiseWithResolvers<{ result: unknown }>[] = []
  const execution: ExecutionClient = {
    request() {
      const call = Promise.withResolvers<{ result: unknown }>()
      waiting.push(call)
      return call.promise
    },
    call: async () => 1,
    connected: () => true,
    run: async () => {},
  }
  const client = watchClient(execution, clock)
  const first = client.request('eth_call', [])
  await clock.advance(900)
  await client.call('eth_chainId', [])
  await clock.advance(900)
  assert.equal(client.isSilent(), false, 'a slow call among others that are answered')
  await clock.advance(200)
  assert.equal(client.isSilent(), true)
  waiting[0]?.reject(new Error('too late'))
  await assert.rejects(first)
  assert.equal(client.isSilent(), true, 'a timeout does not count as a response')
  await client.call('eth_chainId', [])
  assert.equal(client.isSilent(), false)
  await clock.advance(5_000)
  assert.equal(client.isSilent(), false, 'nothing waits')
})

test('watchClient passes on the disconnect reason', () => {
  const nothing = { request: async () => ({ result: 1 }), call: async () => 1, run: async () => {} }
  const execution: ExecutionClient = {
    ...nothing,
    connected: () => false,
    disconnectReason: () => 'no such file',
  }
  assert.equal(watchClient(execution, createVirtualClock()).disconnectReason?.(), 'no such file')
})
