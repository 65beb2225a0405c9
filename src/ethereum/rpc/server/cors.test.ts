import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createCorsHeaders, parseCorsOrigins } from './cors.ts'

const listOf = (...corsOrigins: string[]) => parseCorsOrigins({ corsOrigins })

test('an origin pattern matches what it names, and nothing that only resembles it', () => {
  const cases: Record<string, readonly [allowed: string, others: string]> = {
    'https://App.example': [
      'https://app.example HTTPS://APP.EXAMPLE:443',
      'http://app.example https://app.example:8443 https://app.example.evil https://x.app.example https://appxexample app.example',
    ],
    'https://*.app.example': [
      'https://a.app.example https://a.b.app.example',
      'https://app.example https://evilapp.example https://evil/.app.example https://a.app.example:1 https://*.app.example',
    ],
    'https://a*a.example': ['https://aa.example https://aba.example', 'https://a.example'],
    'https://*-b.example': ['https://a-b.example https://c.a-b.example', 'https://a.b.example'],
    'http://10.0.*': ['http://10.0.1.2', 'http://10.1.0.2'],
    'http://localhost:*': [
      'http://localhost http://localhost:3000',
      'https://localhost http://localhost.evil',
    ],
    localhost: ['http://localhost:3000 https://localhost', 'http://localhost.evil null'],
    'localhost:3000': [
      'http://localhost:3000 https://localhost:3000',
      'http://localhost http://localhost:30001',
    ],
    'http://[::1]:80': ['http://[::1]', 'http://[::1]:81'],
    'moz-extension://*': ['moz-extension://0a-1b', 'https://0a-1b null'],
    null: ['null', 'https://null.example'],
  }
  for (const [pattern, [allowed, others]] of Object.entries(cases)) {
    const list = listOf(pattern)
    const origins = [...`${allowed} ${others}`.split(' '), '', undefined]
    assert.deepEqual(
      origins.filter((origin) => list.allows(origin)),
      allowed.split(' '),
      pattern,
    )
  }
  assert.equal(listOf().allows('https://app.example'), false)
})

test('parseCorsOrigins names a pattern that no origin could match', () => {
  for (const pattern of 'https://a/ https://a/b https://*.*.a wss://a https:// a:b a:70000 https://u@a https://ü '.split(
    ' ',
  ))
    assert.throws(
      () => listOf('*', pattern),
      { code: 'options/invalid', message: /--cors-origins has ".*", but each/ },
      pattern,
    )
})

test('CORS headers name only an allowed origin, and vary with it unless all are allowed', () => {
  const given = { vary: 'Accept-Encoding' }
  const some = createCorsHeaders(listOf('*.example'))
  const all = createCorsHeaders(listOf('*'))
  for (const origin of ['https://a.example', 'https://b.example', 'https://evil', undefined]) {
    const summary = (headers: Record<string, string>) => [
      headers['access-control-allow-origin'],
      headers['vary'],
    ]
    assert.deepEqual(summary(some(given, origin)), [
      origin?.endsWith('example') ? origin : undefined,
      'Accept-Encoding, Origin',
    ])
    assert.deepEqual(summary(all(given, origin)), ['*', 'Accept-Encoding'])
    assert.equal(all(given, origin), all(given, undefined), 'the server caches headers by identity')
  }
})
