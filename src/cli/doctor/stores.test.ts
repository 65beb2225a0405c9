/** What doctor reports about an etcd and a bucket that respond, but do not suit Drover. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test, type TestContext } from 'node:test'
import type { ClusterFile, Machine } from '#service/cluster-file/cluster-file.ts'
import { checkControlStore, checkSnapshots, type ValuesOf } from './services.ts'

async function listen(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const given = (values: object): ValuesOf => (() => values) as ValuesOf

test('doctor logs in to etcd, and does not advise starting a member that rejects its user', async (t) => {
  const address = await listen(t, ({ url }, response) => {
    const message = url === '/v3/auth/authenticate' ? 'authentication failed' : 'user name is empty'
    response.writeHead(400).end(JSON.stringify({ code: 3, message }))
  })
  process.env['ETCDCTL_USER'] = 'drover:HIDDEN'

  const file = { control: { kind: 'etcd' } } as ClusterFile
  const findings = await checkControlStore(file, given({ control: `etcd://${address}/eu` }))
  assert.match(findings[0]?.text ?? '', /authentication failed: correct ETCDCTL_USER/)
  assert.equal(findings.at(-1)?.status, 'failed')
  assert.doesNotMatch(JSON.stringify(findings), /HIDDEN|start the member/)
})

test('doctor warns if a deletion leaves a delete marker, and writes only on a machine that takes snapshots', async (t) => {
  const methods = new Set<string | undefined>()
  const address = await listen(t, (request, response) => {
    methods.add(request.resume().method)
    response.writeHead(200, { 'x-amz-delete-marker': 'true' }).end(request.method === 'GET' ? '<Empty/>' : '')
  })
  Object.assign(process.env, { AWS_ACCESS_KEY_ID: 'test', AWS_SECRET_ACCESS_KEY: 'test', AWS_PROFILE: '' })
  const values = given({ snapshots: ['s3://bucket/eu'], s3Endpoint: `http://${address}` })

  assert.equal((await checkSnapshots(undefined, values)).length, 1)
  assert.deepEqual([...methods], ['GET'])

  const machine = { processes: [{ role: 'snapshot', options: {} }] } as unknown as Machine
  const [, warning] = await checkSnapshots(machine, values)
  assert.deepEqual(
    [warning?.status, warning?.text],
    ['limited', 'the bucket is versioned, so pruning frees no space'],
  )
})
