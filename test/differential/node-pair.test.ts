import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { createNodePair, type Outcome } from './node-pair.ts'
import type { Request } from './requests.ts'

/**
 * Compares a trace of the pending block on a chain that stands still. In each of the first `rebuilds` attempts, the
 * node rebuilds that block between the two traces.
 */
async function comparePending(t: TestContext, rebuilds: number, isGatewayWrong = false): Promise<Outcome> {
  let [timestamp, traces] = [0, 0]
  const server = createServer(async (request, response) => {
    const { method, params } = (await json(request)) as Request
    let result: object = String(params).startsWith('pending') ? { hash: null, timestamp } : { hash: '0x01' }
    if (method === 'trace_block') {
      result = [{ blockHash: isGatewayWrong && request.url === '/gateway' ? 'wrong' : timestamp }]
      if (++traces % 2 === 1 && timestamp < rebuilds) timestamp++
    }
    response.end(JSON.stringify({ jsonrpc: '2.0', id: 1, result }))
  }).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const geth = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const gateway = `${geth}/gateway`
  const pair = createNodePair({ geth, replica: gateway, gateway }, [], { attached: { archive: geth } })
  return pair.compare({ method: 'trace_block', params: ['pending'] }, 'gateway')
}

test('a request is repeated if geth rebuilds its pending block between the two responses', async (t) => {
  assert.equal((await comparePending(t, 3)).kind, 'same')
})

test('a difference at pending counts if the block stays the same, or if no attempt agrees', async (t) => {
  assert.equal((await comparePending(t, 0, true)).kind, 'different')
  assert.equal((await comparePending(t, Infinity)).kind, 'different')
})
