import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import { waitUntilSynced } from '#service/snapshot/children.ts'

test("refresh accepts only a replica of its cluster's new generation as ready", async (t) => {
  const status = JSON.stringify({ jsonrpc: '2.0', id: 1, result: { cluster: 'one', generation: 1 } })
  const server = createServer(({ method }, response) => response.end(method === 'POST' ? status : ''))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const wait = (feed: string): Promise<void> => waitUntilSynced(url, async () => {}, feed)
  for (const other of ['one/2', 'two/1'])
    await assert.rejects(wait(other), { code: 'options/invalid', message: /follows one\/1/ })
  await wait('one/1')
})
