import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { createClock } from '#base/io/node/clock/clock.ts'
import { checkEtcd } from '#cluster/control/etcd/check.ts'
import { createEtcdGateway } from './gateway.ts'

const COMMON_NAME =
  'CommonName of client sending a request against gateway will be ignored and not used as expected\n'

for (const [what, status, body, expected] of [
  ["etcd's objection to a certificate", 400, COMMON_NAME, /HTTP 400: CommonName .* without a common name/],
  ['an etcd without the JSON API', 404, '404 page not found\n', /HTTP 404: 404 page not found.*grpc-gateway/],
  ["a proxy's page", 502, '<html>\r\n<h1>\x1bBad Gateway</h1>\n', /HTTP 502: <html> <h1> Bad Gateway<\/h1>$/],
  ["a proxy's JSON", 503, '{"message":"no upstream"}', /HTTP 503: {"message":"no upstream"}$/],
  ['an empty response', 401, '', /HTTP 401$/],
  ["another program's long page", 200, 'x'.repeat(10_000), /HTTP 200: x{200}$/],
] as const)
  test(`checkEtcd reports the status and text of ${what}`, async (t) => {
    await using server = createServer((_, response) => response.writeHead(status).end(body)).listen(
      0,
      '127.0.0.1',
    )
    await once(server, 'listening')
    const addresses = [`127.0.0.1:${(server.address() as AddressInfo).port}`]
    const gateway = createEtcdGateway()
    t.after(() => gateway.close())

    const [check] = await checkEtcd({ addresses, namespace: 'eu' }, { clock: createClock(), gateway })
    assert.ok(check !== undefined && 'error' in check)
    assert.match(check.error, expected)
    assert.equal(check.hasResponded, true)
  })
