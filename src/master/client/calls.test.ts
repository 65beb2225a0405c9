import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { type CallTracker, createCallTracker, rejectionFault } from './calls.ts'

/** Sends one call, and delivers its response with `respond`, which runs in a socket's handler and must not throw. */
function call(respond: (tracker: CallTracker, id: number) => void) {
  const { promise: sent, resolve } = Promise.withResolvers<number>()
  const tracker = createCallTracker({ timeoutMs: 1_000 }, createVirtualClock(), async (_, id) => resolve(id))
  const outcome = tracker.request('eth_chainId', [])
  return sent.then((id) => respond(tracker, id)).then(() => outcome)
}

const DELIVERIES: Record<string, (text: string) => Parameters<typeof call>[0]> = {
  'as text': (text) => (tracker, id) => tracker.receive(text, id),
  parsed: (text) => (tracker, id) => tracker.accept(JSON.parse(text), id),
}

for (const [how, deliver] of Object.entries(DELIVERIES)) {
  test(`a response that is no object fails its call, ${how}`, async () => {
    for (const text of ['null', '7', '"busy"', 'true'])
      await assert.rejects(call(deliver(text)), { code: 'master/client-bad-response' }, text)
  })

  test(`an error of any shape has a code and a message, ${how}`, async () => {
    const unworded = 'the node has sent an error without a message'
    const errors = {
      '"rate limited"': { code: -32603, message: 'rate limited' },
      true: { code: -32603, message: unworded },
      '{"code":3,"data":"0x01"}': { code: 3, message: unworded, data: '0x01' },
      '{"code":"3","message":{"toString":1}}': { code: -32603, message: unworded },
    }
    for (const [json, error] of Object.entries(errors)) {
      assert.deepEqual(await call(deliver(`{"error":${json}}`)), { error }, json)
      assert.match(rejectionFault('eth_chainId', error).message, /^the node rejected eth_chainId: \w/)
    }
  })
}

test('a deeply nested result with a large integer is delivered', async () => {
  const text = `{"result":${'['.repeat(30_000)}12345678901234567890${']'.repeat(30_000)}}`
  const outcome = await call((tracker, id) => tracker.receive(text, id))
  assert.ok('result' in outcome && Array.isArray(outcome.result))
})
