import assert from 'node:assert/strict'
import { createPrivateKey } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import { parseOptions } from '#service/options/parse.ts'
import { CLIENT_SECRET, startTokenEndpoint } from '#test/support/token-endpoint.ts'
import { holdsPrivateKey, kafkaOptions, securityOf, withRenewedTls } from './kafka.ts'

const dir = mkdtempSync(join(tmpdir(), 'drover-kafka-credentials-'))
after(() => rmSync(dir, { recursive: true }))

const pem = await createCertificates('eu', ['127.0.0.1'])
const other = await createCertificates('us', ['127.0.0.1'])
const CA = write('ca', pem.ca)
const CERT = write('cert', pem.cert)
const KEY = write('key', pem.key)

function write(name: string, text: string | Buffer): string {
  writeFileSync(join(dir, name), text)
  return join(dir, name)
}

const settingsOf = (...args: string[]) => parseOptions(kafkaOptions, { args, environment: {} }).values
const withFiles = (...paths: string[]) => settingsOf('--kafka-tls', '--kafka-ca', paths.join(','))

test('securityOf trusts only the certificates before the client certificate, in one file or several', () => {
  const tlsClient = { cert: pem.cert.trim(), key: pem.key.trim() }
  for (const paths of [[CA, CERT, KEY], [CA, KEY, CERT], [write('all', pem.ca + pem.cert + pem.key)]])
    assert.deepEqual(securityOf(withFiles(...paths)), {
      tlsAuthorities: pem.ca.trim(),
      tlsClient,
      sasl: undefined,
    })

  const chained = securityOf(withFiles(CERT, CA, KEY))
  assert.deepEqual([chained.tlsAuthorities, chained.tlsClient?.cert], ['', (pem.cert + pem.ca).trim()])
  assert.deepEqual([CA, CERT, KEY].filter(holdsPrivateKey), [KEY])
})

test('securityOf says what is wrong with the files of --kafka-ca', () => {
  const cipher = { type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase: 'x' } as const
  for (const [paths, message] of [
    [[KEY], /no certificate in PEM/],
    [[CA, CERT], /is no CA: if it is the client certificate, add its key/],
    [[CA, write('empty', '')], /empty has no certificate or key/],
    [[CA, CERT, write('other', other.key)], /no certificate belongs to the private key/],
    [[CERT, write('locked', createPrivateKey(pem.key).export(cipher))], /is encrypted/],
  ] as const)
    assert.throws(() => securityOf(withFiles(...paths)), { code: 'options/feed', message })
})

test('withRenewedTls uses a renewed certificate once its key is there too', () => {
  const settings = withFiles(write('renewed.crt', pem.cert), write('renewed.key', pem.key))
  const first = securityOf(settings)

  write('renewed.crt', other.cert)
  assert.equal(withRenewedTls(first, settings), first)
  write('renewed.key', other.key)
  assert.equal(withRenewedTls(first, settings).tlsClient?.cert, other.cert.trim())
})

test("securityOf sends a URL's extensions to the broker, and its other parameters to the endpoint", async (t) => {
  const endpoint = await startTokenEndpoint()
  t.after(() => endpoint.close())
  const url = `${endpoint.url}?scope=kafka&extension_logicalCluster=lkc-1&extension_identityPoolId=pool-A`
  const { sasl } = securityOf(
    settingsOf('--kafka-sasl', `oauthbearer:${url}`, '--kafka-user', 'me', '--kafka-password', CLIENT_SECRET),
  )

  assert.equal(sasl?.mechanism, 'OAUTHBEARER')
  assert.deepEqual(sasl.extensions, { logicalCluster: 'lkc-1', identityPoolId: 'pool-A' })
  await sasl.tokens.get('broker')
  assert.deepEqual(endpoint.requests, [{ grant_type: 'client_credentials', scope: 'kafka' }])
})

test('securityOf reads the file of a token each time, and never shows its text', async () => {
  const { sasl } = securityOf(settingsOf('--kafka-sasl', `oauthbearer:file://${write('token', 'one\n')}`))
  assert.equal(sasl?.mechanism, 'OAUTHBEARER')
  assert.equal(await sasl.tokens.get('broker'), 'one')

  write('token', 'two')
  assert.equal(await sasl.tokens.get('broker'), 'two')
  write('token', '{"access_token":"hunter2"}')
  await assert.rejects(sasl.tokens.get('broker'), { message: /^(?!.*hunter2).*only the token/ })
})

test('--kafka-sasl refuses a value that may hold a secret, without showing it', () => {
  for (const value of [
    'hunter2',
    'oauthbearer:hunter2',
    'oauthbearer:https://me:hunter2@idp/token',
    'oauthbearer:https://me:hunter2/x@idp/token',
    'oauthbearer:https://idp/token?scope=a&client_secret=hunter2',
  ])
    assert.throws(() => settingsOf('--kafka-sasl', value), { message: /^(?!.*hunter2).*oauthbearer:URL/ })
  assert.doesNotThrow(() => settingsOf('--kafka-sasl', 'SCRAM-SHA-512'))
})

test('securityOf refuses credentials that a mechanism lacks or would ignore', () => {
  for (const [line, message] of [
    ['oauthbearer:https://idp/token', /requires --kafka-user and --kafka-password/],
    ['oauthbearer:file:///token --kafka-password p', /takes no --kafka-user/],
    ['aws-msk-iam --kafka-tls --kafka-user u', /takes no --kafka-user/],
    ['aws-msk-iam', /requires TLS/],
    ['none --kafka-user u', /require a SASL mechanism/],
  ] as const)
    assert.throws(() => securityOf(settingsOf('--kafka-sasl', ...line.split(' '))), { message })
})
