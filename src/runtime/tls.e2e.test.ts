import assert from 'node:assert/strict'
import { copyFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { makeAuthority } from '#test/support/certificates.ts'
import { needs } from '#test/support/prerequisites.ts'
import { type TlsSettings, transportFor } from './tls.ts'

test('transportFor rejects missing, invalid and mismatched TLS files', needs('openssl'), (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const authority = makeAuthority(dir, 'cluster')
  const [own, other] = [authority.issue('own'), authority.issue('other')]
  const all = { tlsCertPath: own.cert, tlsKeyPath: own.key, tlsCaPath: own.ca }
  const assertRejects = (settings: TlsSettings, message: RegExp): void =>
    assert.throws(() => transportFor(settings), { code: 'options/tls', message })

  transportFor({})
  transportFor(all)
  assertRejects({ ...all, tlsKeyPath: undefined }, /must be set together: add --tls-key$/)
  assertRejects({ tlsCaPath: own.ca }, /must be set together: add --tls-cert$/)
  assertRejects({ ...all, tlsCaPath: join(dir, 'nothing') }, /cannot load --tls-ca \S+nothing: ENOENT/)
  assertRejects({ ...all, tlsCertPath: own.key }, /cannot load --tls-cert \S+: /)
  assertRejects({ ...all, tlsKeyPath: own.cert }, /cannot load --tls-key \S+: /)
  assertRejects({ ...all, tlsKeyPath: other.key }, /--tls-key \S+ does not match --tls-cert/)
})

test(
  'both ends use a renewed certificate without a restart, and survive a partial renewal',
  needs('openssl'),
  async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
    t.after(() => rmSync(dir, { recursive: true }))
    const authority = makeAuthority(dir, 'cluster')
    const [own, renewed] = [authority.issue('own', -1), authority.issue('renewed')]
    const transport = transportFor({ tlsCertPath: own.cert, tlsKeyPath: own.key, tlsCaPath: own.ca })
    const listener = await transport.listen('127.0.0.1:0', () => {})
    t.after(() => listener.close())
    const connect = async () => (await transport.connect(listener.address, { timeoutMs: 60_000 })).close()

    await assert.rejects(connect(), /expired/)
    copyFileSync(renewed.cert, own.cert)
    await assert.rejects(connect(), /expired/)
    copyFileSync(renewed.key, own.key)
    await connect()
    rmSync(own.key)
    await connect()
  },
)
