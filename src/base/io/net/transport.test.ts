import assert from 'node:assert/strict'
import test from 'node:test'
import { isLocal, guardHandler } from './transport.ts'

test('guardHandler rethrows errors that are not Faults', () => {
  const handler = guardHandler(
    () => assert.fail('a bug'),
    () => assert.fail('no fault was thrown'),
  )
  assert.throws(() => handler(new Uint8Array()), /a bug/)
})

test('isLocal accepts only Unix sockets and loopback addresses', () => {
  for (const address of [
    'unix:/tmp/a',
    '127.0.0.1:1',
    '127.9.9.9:80',
    'localhost:8650',
    '::1:8650',
    '[::1]:8650',
  ])
    assert.ok(isLocal(address), address)
  for (const address of [
    '0.0.0.0:1',
    '10.0.0.1:1',
    '127.evil.example:1',
    'localhost.example:1',
    '[::]:1',
    ':::1',
    'feed:1',
  ])
    assert.ok(!isLocal(address), address)
})
