import assert from 'node:assert/strict'
import { createHash, createHmac } from 'node:crypto'
import test from 'node:test'
import { mskTokens } from './msk-iam.ts'

const SECRET_KEY = 'example-secret'
const NOW_MS = Date.UTC(2026, 0, 2, 3, 4, 5)

for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) delete process.env[name]
Object.assign(process.env, {
  AWS_ACCESS_KEY_ID: 'EXAMPLE',
  AWS_SECRET_ACCESS_KEY: SECRET_KEY,
  AWS_SESSION_TOKEN: 'a+b/c=',
  AWS_EC2_METADATA_DISABLED: 'true',
})

async function urlFor(broker: string): Promise<URL> {
  return new URL(Buffer.from(await mskTokens().get(broker), 'base64url').toString())
}

/** Computes the Signature Version 4 of a presigned URL, as the broker does. */
function signatureOf(url: URL): string {
  const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex')
  const query = new URLSearchParams(url.search)
  for (const name of ['X-Amz-Signature', 'User-Agent']) query.delete(name)
  query.sort()

  const scope = query.get('X-Amz-Credential')?.split('/').slice(1) ?? []
  const request = ['GET', '/', query.toString(), `host:${url.host}\n`, 'host', sha256('')].join('\n')
  const signed = ['AWS4-HMAC-SHA256', query.get('X-Amz-Date'), scope.join('/'), sha256(request)].join('\n')
  return [...scope, signed]
    .reduce((key, part) => createHmac('sha256', key).update(part).digest(), Buffer.from(`AWS4${SECRET_KEY}`))
    .toString('hex')
}

test("mskTokens presigns kafka-cluster:Connect for the region in the broker's name", async (t) => {
  t.mock.timers.enable({ apis: ['Date'], now: NOW_MS })
  for (const broker of [
    'b-1.x.c2.kafka.eu-west-1.amazonaws.com',
    'x.c1.kafka-serverless.eu-west-1.amazonaws.com',
  ]) {
    const url = await urlFor(broker)
    assert.equal(url.origin, 'https://kafka.eu-west-1.amazonaws.com')
    assert.deepEqual(Object.fromEntries(url.searchParams), {
      Action: 'kafka-cluster:Connect',
      'X-Amz-Algorithm': 'AWS4-HMAC-SHA256',
      'X-Amz-Credential': 'EXAMPLE/20260102/eu-west-1/kafka-cluster/aws4_request',
      'X-Amz-Date': '20260102T030405Z',
      'X-Amz-Expires': '900',
      'X-Amz-Security-Token': 'a+b/c=',
      'X-Amz-SignedHeaders': 'host',
      'X-Amz-Signature': signatureOf(url),
      'User-Agent': 'drover',
    })
  }
})

test('mskTokens needs AWS_REGION for a broker with a custom name', async (t) => {
  await assert.rejects(urlFor('kafka.example'), { code: 'feed/rejected', message: /set AWS_REGION/ })

  process.env['AWS_REGION'] = 'us-east-2'
  t.after(() => delete process.env['AWS_REGION'])
  assert.equal((await urlFor('kafka.example')).host, 'kafka.us-east-2.amazonaws.com')
})
