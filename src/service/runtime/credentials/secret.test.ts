import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { resolveTrimSecret, type TrimSecretSettings } from './secret.ts'

test('resolveTrimSecret requires at least 16 characters and a single source', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-secret-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const inFile = (secret: string): TrimSecretSettings => {
    const trimSecretPath = join(dir, 'secret')
    writeFileSync(trimSecretPath, `${secret}\n`)
    return { trimSecretPath }
  }
  const assertRejects = (settings: TrimSecretSettings, message: RegExp): void =>
    assert.throws(() => resolveTrimSecret(settings), { code: 'options/secret', message })
  const enough = 'x'.repeat(16)

  assert.equal(resolveTrimSecret({}), undefined)
  assert.equal(resolveTrimSecret({ trimSecret: enough }), enough)
  assert.equal(resolveTrimSecret(inFile(enough)), enough)
  for (const short of ['', enough.slice(1)]) {
    assertRejects({ trimSecret: short }, /at least 16/)
    assertRejects(inFile(short), /at least 16/)
  }
  assertRejects({ ...inFile(enough), trimSecret: enough }, /are mutually exclusive/)
})
