import assert from 'node:assert/strict'
import test from 'node:test'
import { termViolations } from './terms.ts'

const count = (text: string, path = 'src/master/follow-heads.ts') => termViolations({ path, text }).length

test('termViolations reports each way of calling the node a client', () => {
  for (const text of [
    "The client's head is old.",
    "a master's execution client",
    ' * needs an execution\n * client.',
    'no other client is serving',
    "log.info('execution client is syncing')",
    "log.info('chain reorg on execution client')",
    "report('client rejected the block')",
  ])
    assert.equal(count(text), 1, text)
})

test('termViolations accepts names, the software and other kinds of client', () => {
  for (const text of [
    "flag: 'client'",
    'the --client option, or the `client` key',
    'Other execution clients differ.',
    'its consensus client',
    'a client certificate',
  ])
    assert.equal(count(text), 0, text)
})

test('termViolations accepts the client of a protocol, but not the old term beside it', () => {
  assert.equal(count('the client disconnects', 'src/base/io/net/http.ts'), 0)
  assert.equal(count('the execution client disconnects', 'src/base/io/net/http.ts'), 1)
})
