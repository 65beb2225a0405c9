import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { type ExchangeRig, httpExchangeContract } from '#base/io/net/http-exchange.contract.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import { createWorld } from '#sim/world/world.ts'
import { createHttpServer, openExchange } from './http.ts'
import { createNetwork } from './network.ts'
import { createWebSocketServer } from './web-socket.ts'

const PORT = 80
/** Longer than the latency of any message. */
const SETTLE_MS = 100

/** Advances simulated time concurrently with the test, running each event in its own macrotask. */
function rig(): ExchangeRig {
  const world = createWorld(7, 'short')
  const network = createNetwork(world)
  const [server, client] = ['server', 'client'].map((name) => {
    const process = new SimProcess(name, world, () => new Promise(() => {}))
    process.start()
    return process.incarnation() as Incarnation
  }) as [Incarnation, Incarnation]
  let isRunning = true
  const run = (): void => {
    world.scheduler.turn(Number.POSITIVE_INFINITY)
    if (isRunning) setImmediate(run)
  }
  setImmediate(run)
  return {
    server: createHttpServer(server, network),
    port: PORT,
    open: (listener, request) => openExchange(client, network, `${listener.host}:${listener.port}`, request),
    settle: () => new Promise((resolve) => client.after(SETTLE_MS, resolve)),
    close() {
      isRunning = false
    },
  }
}

httpExchangeContract('simulated', rig)

test('the simulated HTTP server serves a WebSocket until its listener closes', async () => {
  const { server, port, open, close } = rig()
  const sockets = createWebSocketServer()
  let lost = 0
  const listener = await server.listen({ host: 'x', port, bodyBytesMax: 1 }, (request) =>
    sockets.accept(request, (connection) => {
      connection.onMessage((message) => connection.send(['echo ', message]))
      connection.onLost(() => lost++)
    }),
  )
  assert.equal((await open(listener, {})).status, 426)
  const client = await open(listener, { headers: { connection: 'upgrade', upgrade: 'websocket' } })
  for (const text of ['one', 'é']) {
    client.send(utf8(text))
    assert.equal(fromUtf8((await client.read()) as Uint8Array), `echo ${text}`)
  }
  await listener.close({ graceMs: 10 })
  assert.equal(await client.read(), undefined)
  assert.equal(lost, 1)
  close()
})
