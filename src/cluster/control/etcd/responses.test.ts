import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseResponse } from './responses.ts'

/** The forms in which etcd's JSON API reports an error. */
const FORMS: Record<string, (code: number, message: string) => object> = {
  'a call to etcd 3.4 or 3.5': (code, message) => ({ error: message, code, message }),
  'a stream of etcd 3.4 or 3.5': (grpc_code, message) => ({ error: { grpc_code, http_code: 503, message } }),
  'a call to etcd 3.6 or 3.7': (code, message) => ({ code, message }),
  'a stream of etcd 3.6 or 3.7': (code, message) => ({ error: { code, message } }),
}

for (const [name, form] of Object.entries(FORMS))
  test(`parseResponse classifies the errors of ${name}`, () => {
    const parse = (code: number, message: string) =>
      parseResponse(form(code, `etcdserver: ${message}`), 'a:1')
    assert.equal(parse(5, 'requested lease not found'), undefined)
    assert.equal(parse(11, 'mvcc: required revision has been compacted'), undefined)

    for (const [status, message, code] of [
      [14, 'no leader', 'control/no-leader'],
      [8, 'too many requests', 'control/no-leader'],
      [16, 'invalid auth token', 'control/no-leader'],
      [8, 'mvcc: database space exceeded', 'control/full'],
      [11, 'mvcc: required revision is a future revision', 'control/store-mismatch'],
      [7, 'permission denied', 'control/etcd'],
    ] as const)
      assert.throws(() => parse(status, message), { code, message: new RegExp(message) })
  })
