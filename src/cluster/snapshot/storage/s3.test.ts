/** The behaviours in which S3-compatible services differ, on a mock. minio.e2e.test.ts uses a real one. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import test, { type TestContext } from 'node:test'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { openS3 } from './s3.ts'

type Reply = [status: number, body?: string, headers?: Record<string, string>]

const error = (code: string): string => `<Error><Code>${code}</Code><Message>text</Message></Error>`

function listing(...classes: string[]): string {
  const objects = classes.map(
    (name) =>
      `<Contents><Key>eu/chunks/${name}</Key><Size>1</Size><StorageClass>${name}</StorageClass></Contents>`,
  )
  return `<ListBucketResult>${objects.join('')}</ListBucketResult>`
}

async function openMock(t: TestContext, reply: (request: IncomingMessage) => Reply): Promise<ObjectStore> {
  const server = createServer((request, response) => {
    const [status, body, headers] = reply(request.resume())
    response.writeHead(status, headers).end(body)
  }).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')

  Object.assign(process.env, { AWS_ACCESS_KEY_ID: 'test', AWS_SECRET_ACCESS_KEY: 'test', AWS_PROFILE: '' })
  return openS3('s3://bucket/eu', `http://127.0.0.1:${(server.address() as AddressInfo).port}`, t.signal)
}

test('a write has the Content-MD5 that Object Lock requires', async (t) => {
  const sent: unknown[] = []
  const bucket = await openMock(t, ({ headers }) => {
    sent.push(headers['content-md5'])
    return [200]
  })
  await bucket.put('chunks/a', new TextEncoder().encode('-abc-').subarray(1, 4))
  assert.deepEqual(sent, ['kAFQmDzST7DWlj99KOF/cg=='])
})

test('a deletion succeeds if the object is missing, but not if the bucket is', async (t) => {
  const remove = async (...reply: Reply) => (await openMock(t, () => reply)).remove('locks/a')
  await remove(404, error('NoSuchKey'))
  await remove(404)
  await assert.rejects(remove(404, error('NoSuchBucket')), { message: /HTTP 404 NoSuchBucket: text/ })
})

test("a failure names its status, also if it is a proxy's page", async (t) => {
  for (const body of [error('AccessDenied'), '', '<html><p>Forbidden</html>', 'Forbidden']) {
    const bucket = await openMock(t, () => [403, body])
    await assert.rejects(bucket.get('chunks/a'), { code: 'snapshot/storage', message: /HTTP 403/ }, body)
  }
})

test('an archived chunk counts as absent, but is listed so that a prune can delete it', async (t) => {
  const classes = ['STANDARD', 'GLACIER_IR', 'GLACIER', 'DEEP_ARCHIVE']
  const bucket = await openMock(t, () => [200, listing(...classes)])
  const isStored = await new Repository([bucket], {
    sha256: assert.fail,
    checksum: assert.fail,
  } as never).inventory()

  assert.deepEqual(
    classes.map((hash) => isStored({ hash, bytes: 1 })),
    [true, true, false, false],
  )
  assert.equal((await bucket.list('chunks')).length, 4)
})

test('an archived chunk reads as damaged, and an archived manifest as a failure of the storage', async (t) => {
  const bucket = await openMock(t, () => [403, error('InvalidObjectState')])
  await assert.rejects(bucket.get('chunks/a'), {
    code: 'snapshot/damaged',
    detail: { address: bucket.address, isArchived: true },
  })
  await assert.rejects(bucket.get('manifests/a'), { code: 'snapshot/storage', message: /is archived/ })
})

const rule = (action: string, filter = '<Prefix></Prefix>', status = 'Enabled'): string =>
  `<Rule><ID>r</ID><Status>${status}</Status><Filter>${filter}</Filter>${action}</Rule>`
const transition = (to: string): string =>
  `<Transition><Days>30</Days><StorageClass>${to}</StorageClass></Transition>`
const EXPIRE = '<Expiration><Days>30</Days></Expiration>'
const EXPIRE_VERSIONS =
  '<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>' +
  '<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>'
const VERSIONED = { 'x-amz-delete-marker': 'true' }

/** Buckets and their warnings. Without `rules`, the lifecycle configuration cannot be read. */
const BUCKETS: Record<
  string,
  [{ rules?: string; headers?: Record<string, string>; chunk?: string }, RegExp]
> = {
  'a plain bucket': [{ rules: '' }, /^$/],
  'unreadable rules': [{}, /^$/],
  versioning: [{ rules: '', headers: VERSIONED }, /^the bucket is versioned.*noncurrent versions$/],
  'versioning and unreadable rules': [{ headers: VERSIONED }, /versioned.*s3:GetLifecycleConfiguration$/],
  'versions that expire': [{ rules: rule(EXPIRE_VERSIONS), headers: VERSIONED }, /^$/],
  'expiry by age': [{ rules: rule(EXPIRE, '<Prefix>eu/</Prefix>') }, /^the lifecycle rule "r" deletes/],
  'expiry by an unreadable rule': [{ headers: { 'x-amz-expiration': 'rule-id="r"' } }, /would expire/],
  'expiry elsewhere': [{ rules: rule(EXPIRE, '<Prefix>eu/logs/</Prefix>') }, /^$/],
  'expiry by tag': [{ rules: rule(EXPIRE, '<Tag><Key>k</Key><Value>v</Value></Tag>') }, /^$/],
  'a disabled rule': [{ rules: rule(EXPIRE, '', 'Disabled') }, /^$/],
  'archiving by age': [{ rules: rule(transition('GLACIER')) }, /"r" archives/],
  'a colder class that stays readable': [{ rules: rule(transition('GLACIER_IR')) }, /^$/],
  'archived chunks': [{ chunk: 'DEEP_ARCHIVE' }, /^some chunks are archived/],
}

for (const [name, [{ rules, headers = {}, chunk = 'STANDARD' }, expected]] of Object.entries(BUCKETS))
  test(`audit judges ${name}`, async (t) => {
    const bucket = await openMock(t, ({ method, url }) => {
      if (method !== 'GET') return [200, '', headers]
      if (!url?.includes('lifecycle')) return [200, listing(chunk)]
      if (rules === undefined) return [403, error('AccessDenied')]
      return rules
        ? [200, `<LifecycleConfiguration>${rules}</LifecycleConfiguration>`]
        : [404, error('NoSuchLifecycleConfiguration')]
    })
    const warnings = (await bucket.audit?.('write')) ?? assert.fail()
    assert.match(warnings.map(({ text, remedy }) => `${text}: ${remedy}`).join('\n'), expected)
  })
