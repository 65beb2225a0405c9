import assert from 'node:assert/strict'
import test from 'node:test'
import { listenFault } from './listen-fault.ts'

test('listenFault names the key for NAT only if the machine lacks the address', () => {
  const messageFor = (code: string): string =>
    listenFault(Object.assign(new Error(code), { code }), '10.0.0.3:8556', 'link').message

  assert.match(
    messageFor('EADDRNOTAVAIL'),
    /no such address.*; check --listen; behind NAT, add "host: 0\.0\.0\.0"/,
  )
  for (const code of ['EACCES', 'EADDRINUSE']) assert.doesNotMatch(messageFor(code), /NAT/)
})
