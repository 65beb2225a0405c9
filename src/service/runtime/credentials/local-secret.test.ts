import assert from 'node:assert/strict'
import { chmodSync, mkdtempDisposableSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { readOrCreateSecret } from './local-secret.ts'

test('readOrCreateSecret generates one private secret for each path, and refuses one that others may know', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-local-secret-'))
  const path = join(dir.path, 'alice', 'state', 'secret')

  const secret = readOrCreateSecret(path)
  assert.match(secret, /^[\da-f]{64}$/)
  assert.equal(readOrCreateSecret(path), secret)
  assert.notEqual(readOrCreateSecret(join(dir.path, 'bob', 'secret')), secret)
  assert.equal(statSync(path).mode & 0o777, 0o600)
  assert.deepEqual(readdirSync(dirname(path)), ['secret'])

  writeFileSync(path, '')
  assert.throws(() => readOrCreateSecret(path), /is damaged/)
  chmodSync(path, 0o644)
  assert.throws(() => readOrCreateSecret(path), /another user has access/)
})
