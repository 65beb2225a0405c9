import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { CLIENT_SECRET, startTokenEndpoint } from '#test/support/token-endpoint.ts'
import { waitFor } from '#test/support/wait.ts'
import { ClientCredentials } from './oauth.ts'

/** Returns a client of an endpoint whose tokens last 600 s, on a clock that the test sets. */
async function clientOf(t: TestContext, secret = CLIENT_SECRET) {
  const endpoint = await startTokenEndpoint()
  t.after(() => endpoint.close())
  const time = { s: 0 }
  const client = { endpoint: new URL(`${endpoint.url}?scope=a+b&audience=c`), id: 'master', secret }
  return { endpoint, time, tokens: new ClientCredentials(client, { wallMs: () => time.s * 1_000 }) }
}

test('ClientCredentials requests one token for all connections, with the parameters of the URL', async (t) => {
  const { endpoint, time, tokens } = await clientOf(t)
  const together = await Promise.all([tokens.get(), tokens.get()])
  time.s = 299

  assert.equal(new Set([...together, await tokens.get()]).size, 1)
  assert.deepEqual(endpoint.requests, [{ grant_type: 'client_credentials', scope: 'a b', audience: 'c' }])
})

test('ClientCredentials renews a token in the background after half of its lifetime', async (t) => {
  const { endpoint, time, tokens } = await clientOf(t)
  const first = await tokens.get()
  endpoint.behaviour.lifetimeS = 900
  time.s = 301

  assert.equal(await tokens.get(), first)
  await waitFor('a new token', 5_000, async () => (await tokens.get()) !== first || undefined)
  assert.equal(endpoint.requests.length, 2)
})

test('ClientCredentials hides an outage of the endpoint until the token expires, and recovers', async (t) => {
  const { endpoint, time, tokens } = await clientOf(t)
  const first = await tokens.get()
  endpoint.behaviour.isDown = true

  time.s = 500
  assert.equal(await tokens.get(), first)
  time.s = 590
  await assert.rejects(tokens.get(), { code: 'feed/rejected', message: /HTTP 503/ })

  endpoint.behaviour.isDown = false
  time.s = 595
  assert.match(await tokens.get(), /^ey/)
})

test('ClientCredentials replaces a token that a broker has rejected', async (t) => {
  const { endpoint, time, tokens } = await clientOf(t)
  await tokens.get()
  time.s = 10
  tokens.discard()

  await tokens.get()
  assert.equal(endpoint.requests.length, 2)
})

test('ClientCredentials reports a wrong secret without showing it, and does not flood the endpoint', async (t) => {
  const { endpoint, tokens } = await clientOf(t, 'hunter2')
  for (let attempt = 0; attempt < 10; attempt++)
    await assert.rejects(tokens.get(), {
      message: /^(?!.*hunter2).*HTTP 401, invalid_client.*--kafka-password/,
    })
  assert.equal(endpoint.requests.length, 1)
})
