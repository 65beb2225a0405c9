import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/core.ts'
import { proveRequest } from '#door/operator.ts'
import { utf8 } from '#kernel/bytes.ts'
import { createPrng } from '#kernel/prng.ts'
import { createMeterRegistry } from '#ports/meter/meter-registry.ts'
import { createMasterMetrics } from './metrics.ts'
import { createOperatorPort } from './operator-port.ts'

const meter = createMeterRegistry()
const metrics = createMasterMetrics(meter)

function port(secret?: string) {
  const handler = createOperatorPort(secret, {
    ...{
      random: createPrng(1),
      renderMetrics: meter.render,
      maintenance: () => undefined,
      fencing: () => undefined,
    },
  })
  return async (method: string, target: string, headers: Record<string, string> = {}, body = '{}') => {
    const { signal } = new AbortController()
    const request = { method, target, headers, body: utf8(body), remote: '192.0.2.1', signal }
    const answer = await handler(request)
    return { status: answer.status, text: String(answer.body), challenge: answer.headers['www-authenticate'] }
  }
}

test('every process may see that the master lives and its metrics', async () => {
  metrics.published.add(3)
  const get = (target: string) => port('sesame')('GET', target)
  assert.match((await get('/metrics')).text, /^drover_master_published_frames_total 3$/m)
  assert.equal((await get('/live')).text, 'live')
  assert.equal((await get('/ready')).status, 503)
})

test('JSON-RPC is answered nowhere on this port, and a starting master refuses a wish of maintenance', async () => {
  assert.equal((await port()('POST', '/')).status, 404)
  assert.equal((await port()('PUT', '/')).status, 405)
  for (const method of ['POST', 'GET']) assert.equal((await port()(method, '/maintenance')).status, 503)
})

test('an operator proves the secret for one request, and the proof fits no other and no second one', async () => {
  const ask = port('sesame')
  const target = '/maintenance'
  const prove = async (secret: string, body = '{}'): Promise<Record<string, string>> => {
    const { status, challenge } = await ask('POST', target)
    assert.equal(status, 401)
    const authorization = proveRequest(challenge, secret, { method: 'POST', target, body: utf8(body) })
    assert(authorization !== undefined && !authorization.includes(secret))
    return { authorization }
  }
  const proof = await prove('sesame')
  assert.equal(
    (await ask('POST', target, proof)).status,
    503,
    'the secret is right, and the master is starting',
  )
  assert.equal((await ask('POST', target, proof)).status, 401, 'a recorded request')
  assert.equal((await ask('POST', target, await prove('sesam'))).status, 401, 'another secret')
  assert.equal((await ask('POST', target, await prove('sesame', '{"do":"end"}'))).status, 401, 'another body')
  assert.equal(
    (await ask('POST', '/maintenance?lease=1', await prove('sesame'))).status,
    401,
    'another target',
  )
  assert.equal((await ask('GET', target, await prove('sesame'))).status, 401, 'another method')
  assert.equal((await ask('POST', target, { authorization: 'Bearer sesame' })).status, 401)
})
