import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Link } from '#cluster/link/client.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { requestMaster, encodeCall, wellFormed } from './master-request.ts'

test('a lone surrogate is forwarded as U+FFFD, as geth reads it, and all other text unchanged', async () => {
  const text = fc.string({ unit: 'binary', maxLength: 20 })
  const half = fc.integer({ min: 0xd800, max: 0xdfff }).map((unit) => String.fromCharCode(unit))
  const escaped = fc.constantFrom('\\ud800', '\\', '\\\\udc00', '\u0000', '💣')
  const mixed = fc.array(fc.oneof(text, half, escaped), { maxLength: 6 }).map((parts) => parts.join(''))
  await fc.assert(
    fc.property(mixed, mixed, (key, value) => {
      const json = wellFormed(JSON.stringify({ [`k${key}`]: [value] }))
      assert.deepEqual(JSON.parse(json), { [`k${key.toWellFormed()}`]: [value.toWellFormed()] })
    }),
  )
})

test("requestMaster passes a master's result through as text without parsing it", async () => {
  const items = [{ kind: 'responded', json: '{"jsonrpc":"2.0","id":1,"result":{"a": 1.0}}' }]
  const link = { request: async () => ({ kind: 'response', response: { items } }) } as unknown as Link
  const clock = createVirtualClock()
  const limits = { untilMs: clock.nowMs() + 1, caller: new AbortController(), clock }
  assert.deepEqual((await requestMaster(link, encodeCall('txpool_content', []), limits)).value, {
    kind: 'result',
    json: '{"a": 1.0}',
  })
})

test('requestMaster cancels a streamed response only if nobody reads it', async () => {
  for (const isRead of [false, true]) {
    const clock = createVirtualClock()
    let cancels = 0
    const stream = { next: () => ['{"jsonrpc":"2.0","id":1,"result":['], cancel: () => cancels++ }
    const request = async () => ({ kind: 'response', response: { items: [{ kind: 'streamed', stream }] } })
    const limits = {
      untilMs: 1_000,
      caller: { signal: new AbortController().signal },
      clock,
      mayStream: true,
    }
    const { value } = await requestMaster({ request } as unknown as Link, new Uint8Array(0), limits)
    if (isRead) await value?.streamed?.stream.next()
    await clock.advance(120_000)
    assert.equal(cancels, isRead ? 0 : 1)
  }
})
