import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { urlOf, redactUrl } from './url-format.ts'

test('redactUrl hides the user, password, path and query', async () => {
  const part = fc.stringMatching(/^SECRET[A-Za-z0-9._~-]{0,12}$/)
  await fc.assert(
    fc.property(part, part, fc.option(part), fc.option(part), (user, password, path, query) => {
      const url = `wss://${user}:${password}@host:1/${path ?? ''}${query === null ? '' : `?key=${query}`}`
      const shown = redactUrl(url)
      assert.ok(shown.startsWith('wss://'))
      assert.ok(shown.includes('host:1'))
      assert.ok(!shown.includes('SECRET'), shown)
    }),
  )
})

test('urlOf builds a valid URL for each kind of host', () => {
  assert.equal(urlOf({ host: 'localhost', port: 8545 }), 'http://localhost:8545')
  assert.equal(new URL(urlOf({ host: '::1', port: 8545 }, 'https')).host, '[::1]:8545')
})
