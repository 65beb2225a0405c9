import assert from 'node:assert/strict'
import { mkdtempDisposableSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import {
  loadJwtSecret,
  loadSecretFile,
  resolveSecret,
  resolveTrimSecret,
  type TrimSecretSettings,
} from './secret.ts'

const SECRET = '5f1c0d9e7b3a48c2a6e4d8b09c7f3e21'.repeat(2)

test('a comment is no secret, in any file or value that holds one', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-secret-'))
  const path = join(dir.path, 'secret')
  for (const text of [
    `# the secret of the cluster\n${SECRET}\n`,
    `\ufeff# the secret of the cluster\r\n\r\n${SECRET}\r\n  # rotated in the spring\r\n`,
    `${SECRET}\n#${'0'.repeat(64)}`,
  ]) {
    writeFileSync(path, text)
    assert.equal(resolveSecret({ secretPath: path }), SECRET)
    assert.equal(resolveSecret({ secret: text }), SECRET)
    assert.equal(resolveTrimSecret({ trimSecretPath: path }), SECRET)
    assert.equal(loadSecretFile('dashboard-token-file', path), SECRET)
    assert.equal(Buffer.from(loadJwtSecret(path)).toString('hex'), SECRET)
  }

  writeFileSync(path, `# new\n${SECRET}\n# old\nthe previous secret\n`)
  assert.equal(resolveSecret({ secretPath: path }), `${SECRET}\nthe previous secret`)
})

test('resolveSecret names the cause of a file that it refuses', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-secret-'))
  const secretPath = join(dir.path, 'secret')
  for (const [content, message] of [
    ['# the secret of the cluster\n', /has no secret: a line that begins with # is a comment/],
    [`// the secret of the cluster\n${SECRET}`, /looks like a comment: begin it with #/],
    [`; the secret of the cluster\n${SECRET}`, /looks like a comment/],
    [`${SECRET} # the new one\n`, /has a comment after a secret: move it to a line of its own/],
    [`${SECRET}\n${SECRET}\t// the old one`, /has a comment after a secret/],
    [Buffer.from(`\ufeff# the secret of the cluster\n${SECRET}`, 'utf16le'), /it is UTF-16/],
  ] as const) {
    writeFileSync(secretPath, content)
    assert.throws(() => resolveSecret({ secretPath }), { code: 'options/secret', message })
  }

  const base64 = `//${SECRET}`
  assert.equal(resolveSecret({ secret: base64 }), base64)
})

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
