import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { aborted } from '#base/lib/abort.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Transport } from '#base/io/net/transport.ts'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { createNetwork } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { SimProcess } from '#sim/world/process.ts'
import { keepConnected, type Target } from './dial.ts'
import { CALLER_SILENCE_MS_MAX, type PeerConnection } from './heartbeat.ts'
import { listenForServices } from './listen.ts'
import { PeerTable } from './peers.ts'
import { RoundTrip } from './round-trip.ts'

const service = { versions: { from: 1, to: 1 }, secret: 'sesame' }
const TARGET: Target = { ...service, address: 'server:1', service: 'link', role: 'gateway', name: 'caller' }

/** Starts an echo server, and a caller that keeps connected to it and accepts only the name `server`. */
async function rig(t: TestContext, { roundTripMs = 0, wrap = (transport: Transport) => transport } = {}) {
  const { world, incarnation } = createSimFixture(t)
  const network = createNetwork(world)
  network.topology.roundTripMs = roundTripMs
  for (const name of ['server', 'caller']) network.topology.place(name, { name, zone: name })
  const peers = new PeerTable(incarnation.clock)
  const seen = { name: 'server', opened: [] as PeerConnection[], lost: [] as string[], echoes: 0 }
  const accepted = new Set<PeerConnection>()
  const server = new SimProcess('server', world, async (own) => {
    const identity = { name: seen.name, services: { link: service }, about: () => new Uint8Array() }
    await listenForServices(TARGET.address, identity, {
      ...own,
      transport: createTransport(own, network),
      logger: { ...own.log, warn: (message) => assert.fail(message) },
      take(connection) {
        accepted.add(connection)
        connection.onMessage((message) => connection.send(message))
        connection.onLost(() => accepted.delete(connection))
      },
    })
    await aborted(own.signal)
  })
  const caller = new SimProcess('caller', world, (own) =>
    keepConnected(
      () => TARGET,
      {
        ...own,
        peers,
        transport: wrap(createTransport(own, network)),
        take(connection, { name }) {
          if (name !== 'server') throw new Fault('net/unreachable', `found ${name}`)
          seen.opened.push(connection)
          connection.onMessage(() => void seen.echoes++)
          return new Promise((resolve) =>
            connection.onLost((cause) => resolve(seen.lost.push(messageOf(cause)))),
          )
        },
      },
      own.signal,
    ),
  )
  server.start()
  caller.start()
  const sleep = (ms: number) => incarnation.clock.sleep(ms)
  await sleep(3_000)
  const row = () => peers.list()[0]
  return { network, server, caller, seen, accepted, row, sleep, clock: incarnation.clock }
}

test('no other file opens a connection between Drover processes', () => {
  const root = join(import.meta.dirname, '..', '..')
  const callers = globSync('**/*.ts', { cwd: root }).filter(
    (path) =>
      !/\.(test|contract)\.ts$|testing|devp2p/.test(path) &&
      /[tT]ransport(For\(\w*\))?\s*\.connect\(|(?<!function )initiateHandshake\(/.test(
        readFileSync(join(root, path), 'utf8'),
      ),
  )
  // tls.ts only wraps the transport that dial.ts uses.
  assert.deepEqual(callers.sort(), [
    join('cluster', 'net', 'dial.ts'),
    join('service', 'runtime', 'credentials', 'tls.ts'),
  ])
})

test('a connection that has died silently is replaced if a new one works', async (t) => {
  const { network, seen, row, sleep } = await rig(t)
  network.unplug('server')
  network.plugIn('server')
  await sleep(2_000)
  assert.match(seen.lost.join(), /^received nothing from server:1 for .*a new connection gets a response$/)
  assert.equal(seen.opened.length, 2)
  assert.equal(row()?.state, 'connected')
})

for (const outageMs of [1_200, 2_300, 3_400, 7_100, 20_500, 64_900])
  test(`a peer is connected again about a second after an outage of ${outageMs} ms`, async (t) => {
    const { network, seen, sleep } = await rig(t)
    network.unplug('server')
    await sleep(outageMs)
    network.plugIn('server')
    await sleep(1_300)
    assert.equal(seen.opened.length, 2)
  })

test('an unreachable peer is given up within 4 s, and listed with the cause until it is no longer wanted', async (t) => {
  const { network, caller, seen, row, sleep, clock } = await rig(t)
  const cutMs = clock.wallMs()
  network.cut('caller', 'server')
  await sleep(2_000)
  assert.equal(row()?.state, 'silent')
  await sleep(2_000)
  assert.match(seen.lost.join(), /received nothing .* timed out/)
  await sleep(60_000)
  const { state, name, sinceMs = 0, lastError = '' } = row() ?? {}
  assert.deepEqual([state, name], ['unreachable', 'server'])
  assert.match(lastError, /timed out/)
  assert.ok(Math.abs(sinceMs - cutMs) < 1_000)
  caller.stop()
  await sleep(2_000)
  assert.equal(row(), undefined)
})

for (const pauseMs of [900, 1_600, 2_100, 6_550, 25_000])
  for (const paused of [['server'], ['caller'], ['server', 'caller']] as const)
    test(`a pause of ${pauseMs} ms of the ${paused.join(' and the ')} delays a message and loses nothing`, async (t) => {
      const { seen, sleep, ...processes } = await rig(t)
      seen.opened[0]?.send(Uint8Array.of(1))
      for (const name of paused) processes[name].pause()
      await sleep(pauseMs)
      for (const name of paused) processes[name].resume()
      await sleep(3_000)
      assert.deepEqual([seen.lost, seen.echoes, seen.opened.length], [[], 1, 1])
    })

test('a paused peer whose host then dies is given up', async (t) => {
  const { network, server, seen, sleep } = await rig(t)
  server.pause()
  await sleep(100_000)
  assert.deepEqual(seen.lost, [])
  network.unplug('server')
  await sleep(8_000)
  assert.equal(seen.lost.length, 1)
})

test('a long message on a slow path keeps its connection alive, although no heartbeat gets through', async (t) => {
  let receivedBytes = 0
  const wrap = (transport: Transport): Transport => ({
    ...transport,
    connect: async (...call) => ({
      ...(await transport.connect(...call)),
      receivedBytes: () => receivedBytes,
    }),
  })
  const { network, seen, sleep } = await rig(t, { wrap })
  network.cut('caller', 'server')
  for (; receivedBytes < 2_500_000; receivedBytes += 50_000) await sleep(400)
  assert.deepEqual(seen.lost, [])
  await sleep(4_500)
  assert.equal(seen.lost.length, 1)
})

test('a server drops a dead caller', async (t) => {
  const { network, accepted, sleep } = await rig(t)
  network.unplug('caller')
  await sleep(CALLER_SILENCE_MS_MAX - 1_000)
  assert.equal(accepted.size, 1)
  await sleep(2_000)
  assert.equal(accepted.size, 0)
})

test('another process at the address ends the old connection, and is not accepted in its place', async (t) => {
  const { network, server, seen, row, sleep } = await rig(t)
  network.unplug('server')
  server.kill('loses its host')
  seen.name = 'stranger'
  network.plugIn('server')
  server.start()
  await sleep(3_000)
  assert.deepEqual([seen.lost.length, seen.opened.length], [1, 1])
  assert.deepEqual([row()?.state, row()?.lastError], ['unreachable', 'found stranger'])
})

for (const roundTripMs of [2, 160, 700])
  test(`both ends measure a round trip of ${roundTripMs} ms, and keep their connection under loss`, async (t) => {
    const { network, seen, accepted, sleep } = await rig(t, { roundTripMs })
    await sleep(5_000)
    for (const { roundTrip } of [...seen.opened, ...accepted])
      assert.ok(Math.abs((roundTrip.minMs() ?? -9) - roundTripMs) < 2.5)
    network.topology.loss = 0.05
    await sleep(60_000)
    assert.deepEqual([seen.lost, seen.opened.length], [[], 1])
  })

test('RoundTrip is barely moved by one pause, but follows a path that stays slow', () => {
  const roundTrip = new RoundTrip()
  assert.equal(roundTrip.timeoutMs(), 1_000)
  for (let i = 0; i < 20; i++) roundTrip.add(1)
  assert.equal(roundTrip.timeoutMs(), 201)
  roundTrip.add(60_000)
  assert.ok(roundTrip.timeoutMs() < 500)
  assert.equal(roundTrip.minMs(), 1)
  for (let i = 0; i < 20; i++) roundTrip.add(2_000)
  assert.ok(roundTrip.timeoutMs() > 2_000)
  assert.equal(roundTrip.minMs(), 2_000)
})
