/** The checkers that watch real processes must object to a wrong history. Those of each rig's judge are tested beside it. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import test, { type TestContext } from 'node:test'
import { overlapsIn } from '#test/e2e/cluster/maintenance-windows.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'
import { checkReplicas } from './availability/data-checks.ts'
import { HeadWatch } from './head-watch.ts'
import { findWrongValues } from './power/checks.ts'
import { failuresOf } from './processes.ts'

test('HeadWatch objects to a head that moves backwards', async (t) => {
  const heads = ['0x5', '0x6', '0x5']
  const watch = new HeadWatch('r1', await serve(t, () => heads.shift() ?? '0x7'), 1)
  t.after(() => watch.stop())
  await waitFor('the last head', 30_000, () => watch.highest === 7 || undefined)
  assert.deepEqual(watch.violations, ['r1: head 5 after 6'])
})

test("the comparisons after a fault object to a replica whose state is not the node's", async (t) => {
  const right = await serve(t, () => '0x1')
  const wrong = await serve(t, () => '0x2')
  const chain = { height: 0, senders: [], blocks: [], network: { builder: { http: right } } }
  const clusterWith = (url: string) =>
    ({ chain, url: (name: string) => (name === 'node2' ? url : right) }) as never
  const inventory = { storesCreatedMs: {}, historyFrom: {} }
  await checkReplicas(clusterWith(right))
  assert.deepEqual(await findWrongValues(clusterWith(right), inventory), [])
  await assert.rejects(checkReplicas(clusterWith(wrong)), /replica on node2 differs/)
  assert.match(String(await findWrongValues(clusterWith(wrong), inventory)), /^the replica on node2 is wrong/)
})

test('failuresOf objects to a process that has exited, or whose thread has failed', () => {
  const count = (isRunning: boolean, log: string) =>
    failuresOf({ args: ['replica'], isRunning, log } as unknown as DroverProcess).length
  assert.deepEqual([count(true, 'serving'), count(false, ''), count(true, 'RPC thread failed')], [0, 1, 1])
})

test('overlapsIn objects to two nodes under maintenance at once', () => {
  assert.deepEqual(overlapsIn(['+c1', '-c1', '+c2', '-c2']), [])
  assert.equal(overlapsIn(['+c1', '+c2', '-c1', '-c2'])[0], '+c2 after +c1')
})

/** Serves JSON-RPC with the given value for every read, and returns its URL. */
async function serve(t: TestContext, value: () => string): Promise<string> {
  type Call = { readonly id: number; readonly method: string }
  const reply = ({ id, method }: Call) => ({
    id,
    result: method === 'eth_capabilities' ? { stateproofs: {} } : value(),
  })
  const server = createServer((request, response) => {
    void json(request).then((body) =>
      response.end(JSON.stringify(Array.isArray(body) ? body.map(reply) : reply(body as Call))),
    )
  }).listen(0, '127.0.0.1')
  t.after(() => void server.close())
  await once(server, 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}
