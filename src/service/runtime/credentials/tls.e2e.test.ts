import assert from 'node:assert/strict'
import { copyFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import { plain } from '#base/io/net/http.ts'
import { identityOf, makeAuthority } from '#test/support/certificates.ts'
import { needs } from '#test/support/prerequisites.ts'
import { httpServerFor } from '#service/runtime/ports/http.ts'
import { type TlsSettings, transportFor } from './tls.ts'

test('transportFor rejects missing, invalid and mismatched TLS files', needs('openssl'), (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const authority = makeAuthority(dir, 'cluster')
  const own = authority.issue('own')
  const other = authority.issue('other')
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
    const own = authority.issue('own', -1)
    const renewed = authority.issue('renewed')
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

test(
  'HTTPS has only ECDHE with AEAD in TLS 1.2, in its own order, and an internal port only TLS 1.3',
  needs('openssl'),
  async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
    t.after(() => rmSync(dir, { recursive: true }))
    const authority = makeAuthority(dir, 'cluster')
    const rsa = authority.issue('rsa', 2, 'rsa')
    const ec = authority.issue('ec')
    const suiteAt = (port: number, options: ConnectionOptions) =>
      new Promise<string | undefined>((resolve) => {
        const socket = connectTls({ host: '127.0.0.1', port, rejectUnauthorized: false, ...options }, () => {
          resolve(socket.getCipher().name)
          socket.destroy()
        }).on('error', () => resolve(undefined))
      })
    /** Lists the suites in the order in which a server picks them from all that remain, offered weakest first. */
    const suitesAt = async (port: number, taken: string[] = []): Promise<string[]> => {
      const ciphers = [
        'kRSA:SHA1:CHACHA20:AES128:ALL',
        ...taken.map((name) => `-${name}`),
        '@SECLEVEL=0',
      ].join(':')
      const suite = await suiteAt(port, { ciphers, minVersion: 'TLSv1', maxVersion: 'TLSv1.2' })
      return suite === undefined ? taken : suitesAt(port, [...taken, suite])
    }
    const expected = (key: string) =>
      ['AES256-GCM-SHA384', 'AES128-GCM-SHA256', 'CHACHA20-POLY1305'].map(
        (cipher) => `ECDHE-${key}-${cipher}`,
      )

    const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 0, certificate: identityOf(rsa) }
    const https = await httpServerFor({}).listen(options, () => plain(200, ''))
    t.after(() => https.close({ graceMs: 0 }))
    assert.deepEqual(await suitesAt(https.port), expected('RSA'))
    https.renew?.(identityOf(ec))
    assert.deepEqual(await suitesAt(https.port), expected('ECDSA'))

    const transport = transportFor({ tlsCertPath: rsa.cert, tlsKeyPath: rsa.key, tlsCaPath: rsa.ca })
    const internal = await transport.listen('127.0.0.1:0', () => {})
    t.after(() => internal.close())
    const internalPort = Number(internal.address.split(':').at(-1))
    assert.deepEqual(await suitesAt(internalPort), [])
    for (const port of [https.port, internalPort]) assert.match(String(await suiteAt(port, {})), /^TLS_/)
  },
)
