import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { NONCES_MAX, signRequest } from '#cluster/net/admin-auth.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createMasterMetrics } from './metrics.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { CLEAR_FINDINGS_PATH, createAdminHandler } from './admin-server.ts'
import { createFindingSets } from './forwarding/stored-findings.ts'

const meter = createMeterRegistry()
const metrics = createMasterMetrics(meter)
const findings = createFindingSets(createVirtualClock())

function port(secret?: string) {
  const handler = createAdminHandler(secret, {
    random: createPrng(1),
    renderMetrics: meter.render,
    maintenance: () => undefined,
    findings: () => findings,
  })
  return async (method: string, target: string, headers: Record<string, string> = {}, body = '{}') => {
    const { signal } = new AbortController()
    const request = { method, target, headers, body: utf8(body), remote: '192.0.2.1', signal }
    const response = await handler(request)
    return {
      status: response.status,
      text: String(response.body),
      challenge: response.headers['www-authenticate'],
    }
  }
}

test('/live and /metrics need no authentication', async () => {
  metrics.framesPublished.add(3)
  const get = (target: string) => port('sesame')('GET', target)
  assert.match((await get('/metrics')).text, /^drover_master_frames_published_total 3$/m)
  assert.equal((await get('/live')).text, 'live')
  assert.equal((await get('/ready')).status, 503)
})

test('the admin server serves no JSON-RPC, and rejects maintenance requests during startup', async () => {
  assert.equal((await port()('POST', '/')).status, 404)
  assert.equal((await port()('PUT', '/')).status, 405)
  for (const method of ['POST', 'GET']) assert.equal((await port()(method, '/maintenance')).status, 503)
})

test('one request ends the findings of both kinds, but not one from a web page or without the secret', async () => {
  for (const set of Object.values(findings)) set.add({ key: 'key', kind: 'kind', evidence: {} })
  const json = { 'content-type': 'application/json' }

  assert.equal((await port('sesame')('POST', CLEAR_FINDINGS_PATH, json)).status, 401)
  assert.equal((await port()('GET', CLEAR_FINDINGS_PATH, json)).status, 415)
  assert.equal((await port()('POST', CLEAR_FINDINGS_PATH, { 'content-type': 'text/plain' })).status, 415)
  assert.equal((await port()('POST', CLEAR_FINDINGS_PATH, json)).text, '2')
  assert.deepEqual([findings.selfCheck.list(), findings.portable.list()], [[], []])
})

test("an operator's proof of the secret is valid once, and only for its own request", async () => {
  const request = port('sesame')
  const target = '/maintenance'
  const prove = async (secret: string, body = '{}'): Promise<Record<string, string>> => {
    const { status, challenge } = await request('POST', target)
    assert.equal(status, 401)
    const authorization = signRequest(challenge, secret, { method: 'POST', target, body: utf8(body) })
    assert(authorization !== undefined && !authorization.includes(secret))
    return { authorization }
  }
  const proof = await prove('sesame')
  assert.equal(
    (await request('POST', target, proof)).status,
    503,
    'the secret is right, and the master is starting',
  )
  assert.equal((await request('POST', target, proof)).status, 401, 'a recorded request')
  assert.equal((await request('POST', target, await prove('sesam'))).status, 401, 'another secret')
  assert.equal(
    (await request('POST', target, await prove('sesame', '{"action":"end"}'))).status,
    401,
    'another body',
  )
  assert.equal(
    (await request('POST', '/maintenance?lease=1', await prove('sesame'))).status,
    401,
    'another target',
  )
  assert.equal((await request('GET', target, await prove('sesame'))).status, 401, 'another method')
  assert.equal((await request('POST', target, { authorization: 'Bearer sesame' })).status, 401)
})

test('the admin server evicts the oldest nonce when too many are outstanding', async () => {
  const send = port('sesame')
  const request = { method: 'POST', target: '/maintenance', body: utf8('{}') }
  const challenges: (string | undefined)[] = []
  while (challenges.length <= NONCES_MAX) challenges.push((await send('POST', request.target)).challenge)
  const statusWith = async (challenge: string | undefined): Promise<number> => {
    const authorization = signRequest(challenge, 'sesame', request) ?? assert.fail()
    return (await send('POST', request.target, { authorization })).status
  }
  assert.equal(await statusWith(challenges[1]), 503, 'the second oldest nonce still counts')
  assert.equal(await statusWith(challenges[0]), 401)
})
