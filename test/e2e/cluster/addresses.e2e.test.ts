/**
 * A cluster of real processes over TCP with TLS, each behind a forwarder that stands in for a mapped port. Every thread
 * and worker that listens or connects must use TLS, and the one advertised address of its process.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { preparePort } from '#service/runtime/ports/port.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createTransport } from '#base/io/node/net/transport.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { openScope } from '#base/lib/scope.ts'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const THREADS = 2

/** Picks an inner and an outer port. Nothing listens on the outer one until `open`. */
async function mappedPort(ends: AsyncDisposableStack) {
  const inner = await freePort()
  const outer = await freePort()
  const sockets = new Set<Socket>()
  const server = createServer((near) => {
    const far = connect(inner, '127.0.0.1')
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(from)
      from
        .on('error', () => {})
        .on('close', () => to.destroySoon())
        .pipe(to)
    }
  })
  ends.defer(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  const address = `127.0.0.1:${outer}`
  return {
    address,
    args: ['--listen', `0.0.0.0:${inner}`, '--advertise', address],
    open: () => once(server.listen(outer, '127.0.0.1'), 'listening'),
  }
}

test('a cluster behind mapped ports, over TLS', needs('anvil', 'openssl'), async (t) => {
  await using ends = new AsyncDisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
  ends.defer(() => rmSync(dir, { recursive: true }))
  const authority = makeAuthority(dir, 'cluster')
  const genesis = join(dir, 'genesis.json')
  writeFileSync(genesis, JSON.stringify(devGenesis(1_700_000_000)))
  const anvil = await Anvil.start(genesis)
  ends.defer(() => anvil.stop())
  const map = () => mappedPort(ends)
  const ports = {
    feed: await map(),
    master: await map(),
    replica: await map(),
    gateway: await map(),
    moved: await map(),
  }
  await Promise.all([ports.feed, ports.master, ports.replica, ports.gateway].map((port) => port.open()))
  const feed = ports.feed.address
  const start = async (name: keyof typeof ports, ...args: readonly string[]) => {
    const { cert, key, ca } = authority.issue(name)
    const security = [
      '--tls-cert',
      cert,
      '--tls-key',
      key,
      '--tls-ca',
      ca,
      '--secret',
      'a secret of this test',
    ]
    const process = new DroverProcess(...args, ...ports[name].args, ...security, '--log-format', 'text')
    ends.defer(() => process.stop())
    return { process, ready: await process.start() }
  }
  const member = (role: string) => [
    role,
    '--id',
    role,
    '--datadir',
    join(dir, role),
    '--port',
    '0',
    '--join',
    feed,
  ]
  const replicaArgs = [...member('replica'), '--rpc-threads', String(THREADS)]
  const host = await start('feed', 'feed', 'serve', '--datadir', join(dir, 'feed'))
  const [master, replica, gateway] = await Promise.all([
    start('master', ...member('master'), '--genesis', genesis, '--feed', feed, '--client', anvil.webSocket),
    start('replica', ...replicaArgs),
    start('gateway', 'gateway', '--port', '0', '--join', feed, '--processes', '2'),
  ])
  const url = String(gateway.ready['http'])
  const untilOnlyReplicaIsAt = (address: string) =>
    waitFor(`all threads of the replica at ${address}`, WAIT_MS, async () => {
      const { replicas } = (await (await fetch(`${url}/status`)).json()) as GatewayStatus
      assert.deepEqual(
        replicas.map((one) => [one.address, one.streams, one.routable]),
        [[address, THREADS, true]],
      )
      return true
    })

  await t.test('serves reads and forwarded calls, and every member is reachable', async () => {
    await anvil.mine(3)
    await untilOnlyReplicaIsAt(ports.replica.address)
    await waitFor('block 3 from a replica', WAIT_MS, async () =>
      (await result(url, 'eth_blockNumber', [])) === '0x3' ? true : undefined,
    )
    await waitFor('a response from the master', WAIT_MS, () => result(url, 'txpool_status', []))
    for (const { process } of [host, master, replica, gateway])
      assert.doesNotMatch(process.log, /member\/unreachable/)
  })

  await t.test('rejects a process that connects without TLS', async () => {
    const plain = await DroverProcess.run('feed', 'inspect', '--feed', feed)
    assert.equal(plain.code, 1)
    assert.match(plain.output, /uses TLS, but this process does not/)
    await host.process.waitForLog(/connected without TLS: set --tls-cert/)
  })

  await t.test(
    'a replica that returns at an unmapped address says so, and is used once it is mapped',
    async () => {
      await replica.process.kill('SIGKILL')
      const { process } = await start('moved', ...replicaArgs)
      await process.waitForLog(
        new RegExp(
          `member/unreachable.*address=${ports.moved.address} from="(feed host|master|gateway) .*--advertise`,
        ),
      )
      await ports.moved.open()
      await untilOnlyReplicaIsAt(ports.moved.address)
      await process.waitForLog(/other members reach this process at its advertised address/)
    },
  )
})

test('a port on the IPv4 wildcard also accepts IPv6 if it advertises such an address', async (t) => {
  if (
    !Object.values(networkInterfaces())
      .flat()
      .some((one) => one?.address === '::1')
  )
    return t.skip('this machine has no IPv6')
  await using scope = openScope('test')
  const runtime = { log: silent, clock: createClock(), random: createRandom(), scope, secret: 'x'.repeat(32) }
  const options = { listen: '0.0.0.0:0', advertise: '::1' }
  const port = await preparePort({ kind: 'link', name: 'a', services: [] }, options, runtime)()
  for (const address of [port.address, port.address.replace('[::1]', '127.0.0.1')])
    (await createTransport().connect(address, { timeoutMs: WAIT_MS })).close()
})
