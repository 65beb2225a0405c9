import assert from 'node:assert/strict'
import { createServer } from 'node:net'
import test from 'node:test'
import { listenAt } from '#base/io/node/http/listening.ts'
import { openScope } from '#base/lib/scope.ts'
import { reservePort } from './reserve-port.ts'

async function listenBriefly(port: number): Promise<number> {
  const server = createServer()
  const bound = await listenAt(server, { host: '127.0.0.1', port, kind: undefined })
  await new Promise((closed) => server.close(closed))
  return bound
}

test('reservePort keeps a port from other listeners, before its server starts and while it restarts', async () => {
  await using scope = openScope('test')
  const reserved = await Promise.all(Array.from({ length: 100 }, () => reservePort(scope)))
  for (const stage of ['before the start', 'after a stop']) {
    // Linux draws from about 7,000 ports, so 14 of these would hit one that is not reserved.
    for (let i = 0; i < 1_000; i++) assert.ok(!reserved.includes(await listenBriefly(0)), stage)
    for (const port of reserved) assert.equal(await listenBriefly(port), port)
  }
})
