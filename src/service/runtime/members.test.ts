import assert from 'node:assert/strict'
import { test } from 'node:test'
import { openDirectory } from './members.ts'

test('openDirectory rejects a malformed address, and a gateway without replicas', () => {
  assert.throws(
    () => openDirectory({ replicas: ['a:1'], masters: ['http://127.0.0.1:8640'] }),
    /is a URL; use .*--listen/,
  )
  for (const address of ['a', 'a 1', 'a:', 'a:1x', '\u0000:1', 'unix:'])
    assert.throws(() => openDirectory({ replicas: [address], masters: [] }), { code: 'options/members' })
  assert.throws(
    () => openDirectory({ replicas: [], masters: [] }),
    /needs at least one replica: .*--join.*--replicas/,
  )
})
