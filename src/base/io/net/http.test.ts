import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { collectBody, offersUpgrade, bodyToBytes } from './http.ts'

test('buffered and streamed bodies yield the same bytes', async () => {
  const parts = [['é', new Uint8Array([98])], [], ['c']]
  const left = parts.values()
  const stream = { next: async () => left.next().value, cancel() {} }
  assert.equal(fromUtf8(await collectBody({ body: stream })), 'ébc')
  assert.equal(fromUtf8(bodyToBytes({ body: parts.flat() })), 'ébc')
})

test('offersUpgrade requires both headers, case-insensitively and within lists', () => {
  const offers = (headers: Record<string, string>): boolean => offersUpgrade({ headers }, 'websocket')
  assert.equal(offers({ connection: 'keep-alive, Upgrade', upgrade: 'h2c, WebSocket' }), true)
  assert.equal(offers({ upgrade: 'websocket' }), false)
  assert.equal(offers({ connection: 'upgrade', upgrade: 'h2c' }), false)
})
